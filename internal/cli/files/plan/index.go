package plan

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// The limits of one push. Every replica holds the chunks in memory.
const (
	MaxFiles      = 10_000
	MaxFileBytes  = 16 << 20
	MaxTotalBytes = 64 << 20
	MaxPathBytes  = 512

	// ChunkBytes is the size of every chunk but the last of a file. It is part of the format.
	ChunkBytes = 60 << 10

	maxNameBytes = 255
	// MaxIndexChunks is enough for MaxFiles paths of MaxPathBytes.
	MaxIndexChunks = 256
)

// StateDir is the subdirectory in which sync keeps its own files.
const StateDir = ".meshkv"

// Reserved reports whether a push leaves out files and directories with this name. Case is
// ignored, as some file systems do.
func Reserved(name string) bool {
	return strings.EqualFold(name, ".git") || strings.EqualFold(name, StateDir)
}

// A Hash is the SHA-256 of a chunk, in hex.
type Hash string

// Sum returns the hash of a chunk.
func Sum(chunk []byte) Hash {
	sum := sha256.Sum256(chunk)
	return Hash(hex.EncodeToString(sum[:]))
}

// Valid reports whether h has the form of a hash.
func (h Hash) Valid() bool { return isHex(string(h), 2*sha256.Size) }

func isHex(s string, digits int) bool {
	return len(s) == digits && strings.Trim(s, "0123456789abcdef") == ""
}

// Chunks holds the contents of chunks.
type Chunks map[Hash][]byte

// Add splits data into chunks, which share its memory, and returns their hashes in order.
func (c Chunks) Add(data []byte) []Hash {
	hashes := []Hash{}
	for chunk := range slices.Chunk(data, ChunkBytes) {
		h := Sum(chunk)
		c[h], hashes = chunk, append(hashes, h)
	}
	return hashes
}

// Join concatenates chunks.
func (c Chunks) Join(hashes []Hash) (data []byte) {
	for _, h := range hashes {
		data = append(data, c[h]...)
	}
	return data
}

// A Mode holds the nine permission bits. Zero means unknown, as in a push from version 0.5 or from Windows.
type Mode uint32

// Private reports whether the mode is known, and denies other users read access.
func (m Mode) Private() bool { return m != 0 && m&0o004 == 0 }

// DefaultDirMode is the mode of the directories that Index.DirModes omits.
const DefaultDirMode Mode = 0o755

// keyHeader ends a line, unlike the string in a program that parses keys.
var keyHeader = regexp.MustCompile(`-----BEGIN [A-Z ]*PRIVATE KEY-----\r?\n`)

// HasPrivateKey reports whether data contains a private key in the PEM format.
func HasPrivateKey(data []byte) bool { return keyHeader.Match(data) }

// A File is a regular file or a symbolic link of a push.
type File struct {
	Path       string `json:"path"` // relative, with slashes
	Executable bool   `json:"executable,omitempty"`
	Chunks     []Hash `json:"chunks"`

	Mode Mode `json:"mode,omitempty"`
	// Link is the target of a symbolic link. The fields above then describe the file that it leads
	// to, for the hosts that write a copy instead.
	Link string `json:"link,omitempty"`
	// LinkOnly marks a link that leads to no file of the push, so that no copy can replace it.
	LinkOnly bool `json:"link_only,omitempty"`
}

// Same reports whether two files are equal in everything that is known of both.
func (f File) Same(g File) bool {
	if f.Mode != 0 && g.Mode != 0 && (f.Mode != g.Mode || f.Link != g.Link) {
		return false
	}
	return f.Executable == g.Executable && f.LinkOnly == g.LinkOnly && slices.Equal(f.Chunks, g.Chunks)
}

func (f File) validate() error {
	switch {
	case slices.ContainsFunc(f.Chunks, func(h Hash) bool { return !h.Valid() }):
		return fmt.Errorf("%q has an invalid chunk hash", f.Path)
	case f.Mode > 0o777:
		return fmt.Errorf("%q has the mode %o, but a push can set only permission bits", f.Path, f.Mode)
	case f.Link == "" && !f.LinkOnly:
	case path.Clean(f.Link) != f.Link: // ".." after another link could lead anywhere
		return fmt.Errorf("the target of the link %q is not in its shortest form", f.Path)
	case !utf8.ValidString(f.Link) || strings.ContainsFunc(f.Link, unicode.IsControl):
		return fmt.Errorf("the target of the link %q has a control character or invalid UTF-8", f.Path)
	}
	return CheckPath(f.Path)
}

// An Index lists the files of a push, sorted by path. The zero Index has no files.
type Index struct {
	Files    []File          `json:"files"`
	DirModes map[string]Mode `json:"dir_modes,omitempty"`
}

// Encode returns the stored form of x. Equal indexes have equal encodings.
func (x Index) Encode() []byte { return encode(x) }

// DecodeIndex parses and validates a stored index.
func DecodeIndex(data []byte) (x Index, err error) {
	if err := json.Unmarshal(data, &x); err != nil {
		return Index{}, fmt.Errorf("invalid index: %w", err)
	}
	return x, x.Validate()
}

// Validate checks the limits, and that the files form a tree that stays inside its directory.
func (x Index) Validate() error {
	switch {
	case len(x.Files) == 0:
		return errors.New("there are no files, and a push must have at least one")
	case len(x.Files) > MaxFiles:
		return fmt.Errorf("there are more than %d files", MaxFiles)
	}
	fullBytes := 0 // in the chunks that are not the last of their file
	for i, f := range x.Files {
		if err := f.validate(); err != nil {
			return err
		}
		if i > 0 && x.Files[i-1].Path >= f.Path {
			return fmt.Errorf("%q is repeated or out of order", f.Path)
		}
		fullBytes += max(len(f.Chunks)-1, 0) * ChunkBytes
	}
	if fullBytes > MaxTotalBytes {
		return fmt.Errorf("the files have more than %d MiB", MaxTotalBytes>>20)
	}
	for _, dir := range x.Dirs() {
		if _, ok := x.Find(dir); ok {
			return fmt.Errorf("%q is both a file and a directory", dir)
		}
	}
	return nil
}

// CheckSizes checks the limits that depend on the contents of the chunks.
func (x Index) CheckSizes(chunks Chunks) error {
	total := 0
	for _, f := range x.Files {
		size := 0
		for _, h := range f.Chunks {
			size += len(chunks[h])
		}
		if total += size; size > MaxFileBytes || total > MaxTotalBytes {
			return fmt.Errorf("%q exceeds the limit of %d MiB for a file, or %d MiB for a push", f.Path, MaxFileBytes>>20, MaxTotalBytes>>20)
		}
	}
	return nil
}

// CheckPath returns an error unless p is a safe path for a file of a push.
func CheckPath(p string) error {
	if len(p) > MaxPathBytes {
		return fmt.Errorf("the path %.40q... is longer than %d bytes", p, MaxPathBytes)
	}
	if !utf8.ValidString(p) || strings.ContainsFunc(p, unicode.IsControl) || strings.Contains(p, `\`) {
		return fmt.Errorf("the path %q has a control character, a backslash or invalid UTF-8", p)
	}
	for name := range strings.SplitSeq(p, "/") {
		switch {
		case name == "", name == ".", name == "..":
			return fmt.Errorf("the path %q is not a plain relative path", p)
		case Reserved(name):
			return fmt.Errorf("the path %q has the reserved name %q", p, name)
		case len(name) > maxNameBytes:
			return fmt.Errorf("the path %q has a name of more than %d bytes", p, maxNameBytes)
		}
	}
	return nil
}

// Find returns the file with the given path.
func (x Index) Find(p string) (File, bool) {
	i, ok := slices.BinarySearchFunc(x.Files, p, func(f File, p string) int { return strings.Compare(f.Path, p) })
	if !ok {
		return File{}, false
	}
	return x.Files[i], true
}

// Dirs returns the subdirectories that contain the files, each after its parent.
func (x Index) Dirs() (dirs []string) {
	for _, f := range x.Files {
		for dir := path.Dir(f.Path); dir != "."; dir = path.Dir(dir) {
			dirs = append(dirs, dir)
		}
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// HasModes reports whether the pusher has recorded modes.
func (x Index) HasModes() bool { return len(x.Files) > 0 && x.Files[0].Mode != 0 }

// DirMode returns the mode of one of Dirs.
func (x Index) DirMode(dir string) Mode {
	if !x.HasModes() {
		return 0
	}
	return cmp.Or(x.DirModes[dir]&0o777, DefaultDirMode)
}

// Private reports whether the mode of a file, or of a directory above it, keeps other users out.
func (x Index) Private(name string) bool {
	f, found := x.Find(name)
	for dir := path.Dir(name); found && dir != "."; dir = path.Dir(dir) {
		if x.DirMode(dir).Private() {
			return true
		}
	}
	return f.Mode.Private()
}

// Secret reports whether a file is private, or a link that carries a copy of a private file.
func (x Index) Secret(name string) bool {
	f, _ := x.Find(name)
	return x.Private(name) || f.Link != "" && slices.ContainsFunc(x.Files, func(g File) bool {
		return slices.Equal(f.Chunks, g.Chunks) && x.Private(g.Path)
	})
}

// NeedsCopy returns the paths of the links that only "sync --copy" can write.
func (x Index) NeedsCopy() (links []string) {
	for _, f := range x.Files {
		if f.LinkOnly {
			links = append(links, f.Path)
		}
	}
	return links
}

// Format returns the oldest format that can describe a push of x.
func (x Index) Format() int {
	if len(x.NeedsCopy()) > 0 {
		return LinkFormat
	}
	return Format
}

// Within reports whether name is the path top, or lies below it.
func Within(name, top string) bool { return name == top || strings.HasPrefix(name, top+"/") }

// Without splits off the files within a path, and the links that carry copies of them.
func (x Index) Without(top string) (rest, removed Index) {
	named := slices.DeleteFunc(slices.Clone(x.Files), func(f File) bool { return !Within(f.Path, top) || f.Link != "" })
	for _, f := range x.Files {
		isCopy := f.Link != "" && len(f.Chunks) > 0 && slices.ContainsFunc(named, func(g File) bool { return slices.Equal(f.Chunks, g.Chunks) })
		if target, ok := x.follow(f.Path); ok { // otherwise the link leads through a path that was not pushed
			isCopy = Within(target, top)
		}
		if isCopy || Within(f.Path, top) {
			removed.Files = append(removed.Files, f)
		} else {
			rest.Files = append(rest.Files, f)
		}
	}
	rest.SetDirModes(x.DirModes)
	return rest, removed
}

// follow returns the regular file to which a path leads through the relative links of x.
func (x Index) follow(name string) (string, bool) {
	const maxHops = 40
	for range maxHops {
		f, found := x.Find(name)
		for dir := path.Dir(name); !found && dir != "."; dir = path.Dir(dir) {
			f, found = x.Find(dir)
		}
		if !found || f.Link == "" || path.IsAbs(f.Link) {
			return name, f.Path == name && f.Link == ""
		}
		name = path.Join(path.Dir(f.Path), f.Link, name[len(f.Path):])
	}
	return "", false
}

// SetDirModes sets DirModes to those of the given modes that x needs.
func (x *Index) SetDirModes(modes map[string]Mode) {
	x.DirModes = make(map[string]Mode)
	for _, dir := range x.Dirs() {
		if mode := modes[dir]; mode != 0 && mode != DefaultDirMode {
			x.DirModes[dir] = mode
		}
	}
}

// Hashes returns the chunks of all files. A chunk may occur more than once.
func (x Index) Hashes() (hashes []Hash) {
	for _, f := range x.Files {
		hashes = append(hashes, f.Chunks...)
	}
	return hashes
}

func encode(v any) []byte {
	data, err := json.Marshal(v)
	if err != nil {
		panic(err) // the stored types have only strings, numbers and booleans
	}
	return data
}
