package files

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// A source is a local directory that is being read for a push.
type source struct {
	Content
	top       string // absolute, and without links
	dirModes  map[string]plan.Mode
	unmatched plan.Excludes // the patterns that have excluded nothing yet
}

// ReadDir reads the files and symbolic links below dir, except for those that match an excluded pattern.
func ReadDir(dir string, excludes ...string) (*Content, error) {
	top, err := filepath.Abs(dir)
	if err == nil {
		top, err = filepath.EvalSymlinks(top)
	}
	if err != nil {
		return nil, err
	}
	if info, err := os.Stat(top); err == nil && !info.IsDir() {
		return nil, fmt.Errorf("%s is a file, but a push takes a directory; put the file in one, or store it as a key with 'meshkv put'", dir)
	}
	s := &source{Content: Content{chunks: make(plan.Chunks), excludes: excludes}, top: top, dirModes: make(map[string]plan.Mode), unmatched: slices.Clone(excludes)}
	if err = fs.WalkDir(os.DirFS(top), ".", s.visit); err == nil {
		slices.SortFunc(s.index.Files, func(a, b plan.File) int { return strings.Compare(a.Path, b.Path) })
		s.index.SetDirModes(s.dirModes)
		err = s.index.Validate()
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", dir, err)
	}
	s.warnOfPatterns(dir)
	s.warnOfPrivateTop(dir)
	return &s.Content, nil
}

// warnOfPatterns names the paths, lists and braces among the patterns that have excluded nothing. A plain name or *.bak is often
// a precaution.
func (s *source) warnOfPatterns(dir string) {
	for _, pattern := range s.unmatched {
		if strings.ContainsAny(strings.Trim(pattern, "/ "), "/ {}") {
			s.warnings = append(s.warnings, fmt.Sprintf("warning: --exclude %q matches nothing; give paths relative to %s, and separate patterns with commas, without braces", pattern, dir))
		}
	}
}

// warnOfPrivateTop names the files that only the mode of the top directory protects, which a push does not carry.
func (s *source) warnOfPrivateTop(dir string) {
	if info, err := os.Stat(s.top); err != nil || !modeOf(info.Mode()).Private() {
		return
	}
	var exposed []string
	for _, f := range s.index.Files {
		if f.Link == "" && !s.index.Private(f.Path) {
			exposed = append(exposed, f.Path)
		}
	}
	if len(exposed) > 0 {
		s.warnings = append(s.warnings, "warning: "+dir+" is private, but each host chooses the mode of its own directory; unless every user may read these files, run 'chmod o-r' on them: "+plan.ListNames(exposed))
	}
}

func (s *source) visit(name string, e fs.DirEntry, err error) error {
	if err != nil || name == "." {
		return err
	}
	s.unmatched = slices.DeleteFunc(s.unmatched, func(pattern string) bool { return plan.Excludes{pattern}.Match(name) })
	if omitted := plan.Reserved(e.Name()) || s.excludes.Match(name); omitted && e.IsDir() {
		s.unmatched = slices.DeleteFunc(s.unmatched, func(pattern string) bool { return plan.Within(strings.TrimLeft(path.Clean(pattern), "/ "), name) })
		return fs.SkipDir
	} else if omitted {
		return nil
	}
	info, err := e.Info()
	switch {
	case err != nil:
		return err
	case e.IsDir():
		s.dirModes[name] = modeOf(info.Mode())
		return nil
	case e.Type() == fs.ModeSymlink:
		return s.addLink(name)
	}
	return s.addFile(plan.File{Path: name}, info)
}

// modeOf returns the mode that a push records. Windows has none.
func modeOf(mode fs.FileMode) plan.Mode {
	if runtime.GOOS == "windows" {
		return 0
	}
	return plan.Mode(mode.Perm() | 0o400)
}

// addLink reads a link's target only if that is part of the push.
func (s *source) addLink(name string) error {
	link := filepath.Join(s.top, name)
	text, err := os.Readlink(link)
	if err != nil {
		return err
	}
	f := plan.File{Path: name, Link: path.Clean(filepath.ToSlash(text))}
	target, inside := s.resolve(link)
	if inside && target != "." && plan.CheckPath(target) != nil {
		return fmt.Errorf("%s is a symbolic link to %s, which is not part of the push; replace the link with a copy", name, target)
	}
	// A link that reaches its target by way of this machine's paths would not work on the hosts.
	next := path.Join(path.Dir(name), f.Link)
	if inside && (filepath.IsAbs(text) || f.Link != filepath.ToSlash(text) || !filepath.IsLocal(next) || s.excludes.Match(next)) {
		if text, err = filepath.Rel(path.Dir(name), target); err != nil {
			return err
		}
		f.Link = filepath.ToSlash(text)
	}
	if info, err := os.Stat(link); err == nil && inside && !info.IsDir() && !s.excludes.Match(target) {
		return s.addFile(f, info)
	}
	f.LinkOnly, f.Mode = true, modeOf(fs.ModePerm)
	return s.add(f, nil)
}

// resolve returns the path in the directory to which a link finally leads, if there is one.
func (s *source) resolve(link string) (target string, inside bool) {
	target, err := filepath.EvalSymlinks(link)
	if err == nil {
		target, err = filepath.Rel(s.top, target)
	}
	return filepath.ToSlash(target), err == nil && filepath.IsLocal(target)
}

func (s *source) addFile(f plan.File, info fs.FileInfo) error {
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is neither a regular file nor a link to one; remove it, or pass --exclude", f.Path)
	}
	file, err := os.Open(filepath.Join(s.top, f.Path))
	if err != nil {
		return err
	}
	defer file.Close()
	data, err := io.ReadAll(io.LimitReader(file, plan.MaxFileBytes+1))
	if err != nil {
		return err
	}
	f.Executable, f.Mode = info.Mode()&0o100 != 0, modeOf(info.Mode())
	return s.add(f, data)
}

func (s *source) add(f plan.File, data []byte) error {
	s.bytes += int64(len(data))
	switch {
	case len(data) > plan.MaxFileBytes:
		return fmt.Errorf("%s is larger than %d MiB", f.Path, plan.MaxFileBytes>>20)
	case s.bytes > plan.MaxTotalBytes || len(s.index.Files) == plan.MaxFiles:
		return fmt.Errorf("a push has at most %d files and %d MiB; split the directory", plan.MaxFiles, plan.MaxTotalBytes>>20)
	}
	f.Chunks = s.chunks.Add(data)
	s.index.Files = append(s.index.Files, f)
	return nil
}
