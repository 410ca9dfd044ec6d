package vault

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/trust"
)

const (
	folder        = "security"
	identityFile  = "node.pem"
	recordsFile   = "records"
	authorityFile = "authority.pem"
	successorFile = "authority.next" // holds the new CA temporarily, until it replaces authorityFile
	// revokedFile holds the record that revokes this node, as received from a peer. It
	// cannot be kept with the other records: the peer has removed the record's secret
	// for encrypting UDP packets, and a trust.Store rejects a revocation without that
	// secret.
	revokedFile = "revoked"
	firstFile   = "first" // marks the node that created the cluster

	folderMode fs.FileMode = 0o700
	fileMode   fs.FileMode = 0o600
)

// files is the path of the security directory. If it is empty, writes are discarded and
// reads find nothing.
type files string

func filesOf(dataDir string) files {
	if dataDir == "" {
		return ""
	}
	return files(filepath.Join(dataDir, folder))
}

func (f files) write(name string, content []byte) error {
	if f == "" {
		return nil
	}
	if err := os.MkdirAll(string(f), folderMode); err != nil {
		return err
	}
	return durable.ReplaceFile(filepath.Join(string(f), name), content)
}

// read returns the content of the named file, or nil if it does not exist.
func (f files) read(name string) ([]byte, error) {
	if f == "" {
		return nil, nil
	}
	b, err := os.ReadFile(filepath.Join(string(f), name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return b, err
}

// promoteSuccessor makes the new CA the current one. It writes the given content of
// successorFile to authorityFile, and then removes successorFile.
func (f files) promoteSuccessor(text []byte) error {
	if err := f.write(authorityFile, text); err != nil {
		return err
	}
	return f.mark(successorFile, false)
}

// mark creates the named empty file if the argument exists is true, and removes the
// file otherwise.
func (f files) mark(name string, exists bool) error {
	if f == "" {
		return nil
	}
	if exists {
		return f.write(name, nil)
	}
	if err := os.Remove(filepath.Join(string(f), name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (f files) marked(name string) (bool, error) {
	b, err := f.read(name)
	return b != nil, err
}

// restrictModes removes excess permission bits from the directory and its files, and
// returns a warning for each path that it changed.
func (f files) restrictModes() (warnings []string, err error) {
	entries, err := os.ReadDir(string(f))
	if err != nil {
		return nil, err
	}
	paths := []string{string(f)}
	for _, e := range entries {
		if e.Type().IsRegular() {
			paths = append(paths, filepath.Join(string(f), e.Name()))
		}
	}
	for i, path := range paths {
		allowed := fileMode
		if i == 0 {
			allowed = folderMode
		}
		info, err := os.Stat(path)
		if err != nil {
			return warnings, err
		}
		if mode := info.Mode().Perm(); mode&^allowed != 0 {
			if err := os.Chmod(path, mode&allowed); err != nil {
				return warnings, err
			}
			warnings = append(warnings, fmt.Sprintf("%s had mode %04o, now changed to %04o; other users may have read it", path, mode, mode&allowed))
		}
	}
	return warnings, nil
}

// save writes the node's records, CA and identity. It writes node.pem last, because the
// other files are ignored without it.
func (f files) save(identity *trust.Identity, authority *trust.Authority, records []*trust.Record) error {
	if err := f.write(recordsFile, trust.AppendRecords(nil, records)); err != nil {
		return err
	}
	if authority != nil {
		text, err := authority.Encode()
		if err == nil {
			err = f.write(authorityFile, text)
		}
		if err != nil {
			return err
		}
	}
	text, err := identity.Encode()
	if err != nil {
		return err
	}
	return f.write(identityFile, text)
}
