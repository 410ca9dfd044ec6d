package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/model/damage"
)

// Discard moves the files of a closed store into a new subdirectory of dir, named
// damaged-<n>, and returns its path. The next Open creates an empty store with a new
// node ID. [Salvage] keeps the readable data instead.
func Discard(dir string) (movedTo string, err error) {
	lock, err := lockDir(dir)
	if err != nil {
		return "", fmt.Errorf("move the damaged store aside: %w", err)
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if movedTo, err = makeDamagedDir(dir); err != nil {
		return "", fmt.Errorf("move the damaged store aside: %w", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "", fmt.Errorf("move the damaged store aside: %w", err)
	}
	// Move the bbolt file first. If Discard is then interrupted, Load finds a log
	// without a bbolt file and reports damage, instead of loading partial data.
	for _, name := range append([]string{cellFileName}, names(entries)...) {
		isSegment := strings.HasPrefix(name, segmentPrefix) && strings.HasSuffix(name, segmentSuffix)
		if !isSegment && !slices.Contains([]string{cellFileName, newCellFileName, logEndFileName}, name) {
			continue
		}
		err := os.Rename(filepath.Join(dir, name), filepath.Join(movedTo, name))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return "", fmt.Errorf("move the damaged store aside: %w", err)
		}
	}
	if err := errors.Join(syncDir(movedTo), syncDir(dir)); err != nil {
		return "", fmt.Errorf("move the damaged store aside: %w", err)
	}
	return movedTo, nil
}

// makeDamagedDir creates the next subdirectory of dir for damaged files.
func makeDamagedDir(dir string) (string, error) {
	for n := 1; ; n++ {
		path := damage.Dir(dir, n)
		if err := os.Mkdir(path, 0o700); !errors.Is(err, os.ErrExist) {
			return path, err
		}
	}
}

func names(entries []os.DirEntry) []string {
	out := make([]string, 0, len(entries))
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return out
}
