package services

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/durable"
)

// storeFormat is the version of the files in a store.
const storeFormat = 1

// A store keeps one JSON file for each definition in a directory, which it creates on
// first use. Only the owner can read the files, because checks may have secret headers.
// A store without a directory keeps nothing.
type store struct{ dir string }

type storedDefinition struct {
	Format int `json:"format"`
	definition
}

// path hashes the ID, which may be too long for a file name or contain slashes.
func (s store) path(id string) string {
	sum := sha256.Sum256([]byte(id))
	return filepath.Join(s.dir, hex.EncodeToString(sum[:16])+".json")
}

// load returns all definitions.
func (s store) load() ([]*definition, error) {
	if s.dir == "" {
		return nil, nil
	}
	files, err := os.ReadDir(s.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the registered services: %w", err)
	}
	var all []*definition
	for _, f := range files {
		if !strings.HasSuffix(f.Name(), ".json") {
			continue // left by an interrupted save
		}
		path := filepath.Join(s.dir, f.Name())
		d, err := s.read(path)
		if err != nil {
			return nil, fmt.Errorf("read the registered service in %s: %w; to start without this service, remove the file", path, err)
		}
		all = append(all, d)
	}
	return all, nil
}

func (s store) read(path string) (*definition, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var stored storedDefinition
	err = json.Unmarshal(text, &stored)
	switch d := &stored.definition; {
	case stored.Format > storeFormat:
		return nil, fmt.Errorf("the file has format %d, which a newer version of meshkv wrote", stored.Format)
	case err != nil:
		return nil, err
	case stored.Format != storeFormat || s.path(d.Service.ID) != path:
		return nil, errors.New("the file was not written by meshkv")
	case d.Service.ID != "":
		d.Service, err = normalizeService(d.Service)
		return d, err
	default:
		for i := range d.Service.Checks {
			if d.Service.Checks[i], err = normalizeCheck(d.Service.Checks[i]); err != nil {
				return nil, err
			}
		}
		return d, nil
	}
}

// save makes d the stored definition for id, or removes the stored one if d is nil. It
// returns once the change is on disk.
func (s store) save(id string, d *definition) error {
	if s.dir == "" {
		return nil
	}
	if err := s.write(s.path(id), d); err != nil {
		// Other nodes may have seen the change, and the file may have been replaced before the error.
		return fmt.Errorf("%w: save the service definition: %w", client.ErrUnknownOutcome, err)
	}
	return nil
}

func (s store) write(path string, d *definition) error {
	if d == nil {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return durable.SyncDir(s.dir)
	}
	err := os.Mkdir(s.dir, 0o700)
	if err == nil {
		err = durable.SyncDir(filepath.Dir(s.dir))
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	text, err := json.Marshal(storedDefinition{storeFormat, *d})
	if err != nil {
		return err
	}
	return durable.ReplaceFile(path, append(text, '\n'))
}
