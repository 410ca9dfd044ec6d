package livedir

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"syscall"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// A kind is the type of a directory entry.
type kind string

const (
	absent    kind = ""
	regular   kind = "file"
	symlink   kind = "link"
	directory kind = "dir"
	unusable  kind = "unusable" // a special file, or one that this process cannot read
)

// An entry describes what is at a path, or what should be there.
type entry struct {
	Kind kind      `json:"kind,omitempty"`
	Sum  plan.Hash `json:"sum,omitempty"` // of the whole file
	Link string    `json:"link,omitempty"`

	Mode fs.FileMode `json:"mode,omitempty"`
	UID  int         `json:"uid,omitempty"`
	GID  int         `json:"gid,omitempty"`
	// Xattrs holds the extended attributes that control access. It is nil for a new entry, which
	// inherits them from its directory.
	Xattrs map[string][]byte `json:"xattrs,omitzero"`

	Source string    `json:"source,omitempty"` // the path of the file's contents in the store
	Pushed plan.Mode `json:"pushed,omitempty"` // the mode that the push asked for
}

// fingerprint is equal for entries with the same type and contents.
func (e entry) fingerprint() string { return string(e.Kind) + ":" + string(e.Sum) + e.Link }

func (e entry) equal(other entry) bool {
	return e.fingerprint() == other.fingerprint() && e.Mode == other.Mode
}

// isLeaf reports whether e is a file or a link, which a rename can replace.
func (e entry) isLeaf() bool { return e.Kind == regular || e.Kind == symlink }

func (e entry) private() bool { return (e.Kind == regular || e.Kind == directory) && e.Mode&0o004 == 0 }

// ceiling returns the widest mode that lets no more users read or write than that of e.
func (e entry) ceiling() fs.FileMode { return e.Mode.Perm() | e.Mode&0o044>>2 | 0o700 }

// inspect describes the entry at a path, without following a link there.
func inspect(root *os.Root, name string) entry {
	var e entry
	info, err := root.Lstat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return e
	case err != nil:
	case info.Mode().Type() == fs.ModeSymlink:
		e.Kind = symlink
		e.Link, err = root.Readlink(name)
	case info.IsDir() || info.Mode().IsRegular():
		e, err = readEntry(root, name, info)
	}
	if err != nil || e.Kind == absent {
		return entry{Kind: unusable}
	}
	return e
}

func readEntry(root *os.Root, name string, info fs.FileInfo) (entry, error) {
	e := attributesOf(info)
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // it may have become a FIFO
	if err != nil {
		return e, err
	}
	defer f.Close()
	if e.Xattrs, err = readXattrs(f); err != nil || info.IsDir() {
		return e, err
	}
	e.Sum, err = copyAndSum(io.Discard, f)
	return e, err
}

// attributesOf returns the mode and the owner of a file or directory.
func attributesOf(info fs.FileInfo) entry {
	e := entry{Kind: regular, Mode: info.Mode() &^ fs.ModeType}
	if info.IsDir() {
		e.Kind = directory
	}
	e.UID, e.GID = ownerOf(info)
	return e
}

func copyAndSum(to io.Writer, from io.Reader) (plan.Hash, error) {
	hash := sha256.New()
	_, err := io.Copy(io.MultiWriter(to, hash), from)
	return plan.Hash(hex.EncodeToString(hash.Sum(nil))), err
}

// A survey inspects each path of a directory at most once. A path below a link is absent.
type survey struct {
	root *os.Root
	seen map[string]entry
}

func newSurvey(root *os.Root) survey { return survey{root, make(map[string]entry)} }

func (s survey) at(name string) entry {
	e, ok := s.seen[name]
	if !ok && (name == "." || s.at(path.Dir(name)).Kind == directory) {
		e = inspect(s.root, name)
	}
	s.seen[name] = e
	return e
}

// create makes a new entry, and reads a file's contents from e.Source in from. No other user has
// access until the entry has its owner and mode. A file is durable if persist is true.
func create(root *os.Root, name string, e entry, from *os.Root, persist bool) error {
	switch e.Kind {
	case symlink:
		return root.Symlink(e.Link, name)
	case directory:
		if err := root.Mkdir(name, 0o700); err != nil {
			return err
		}
		return setAttributesAt(root, name, e)
	}
	source, err := from.Open(e.Source)
	if err != nil {
		return err
	}
	defer source.Close()
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	sum, err := copyAndSum(f, source)
	if err == nil && sum != e.Sum {
		err = fmt.Errorf("%s has changed unexpectedly; if this error lasts, push again", source.Name())
	}
	if err == nil {
		err = setAttributes(f, e)
	}
	if err == nil && persist {
		err = durable.SyncFile(f)
	}
	return errors.Join(err, f.Close())
}

func setAttributesAt(root *os.Root, name string, e entry) error {
	f, err := root.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	return setAttributes(f, e)
}

// setAttributes sets the owner first, so that the mode never applies to the wrong group. Only root
// can give a file away. Any other user must keep the group if that decides who can read the file.
func setAttributes(f *os.File, e entry) error {
	uid, isRoot := -1, os.Geteuid() == 0
	if isRoot {
		uid = e.UID
	}
	groupMatters := e.Mode>>3&0o5 != e.Mode&0o5
	if err := f.Chown(uid, e.GID); err != nil && (isRoot || groupMatters) {
		return fmt.Errorf("keep the owner %d:%d: %w; run sync as root, or as a member of that group", e.UID, e.GID, err)
	}
	if err := writeXattrs(f, e.Xattrs, e.Mode); err != nil {
		return err
	}
	return f.Chmod(e.Mode)
}

// ownedBySelf returns e as an entry of this process's user.
func (e entry) ownedBySelf() entry {
	e.UID, e.GID, e.Xattrs = os.Geteuid(), -1, nil
	return e
}
