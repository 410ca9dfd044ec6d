package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// touchEditedSince renews the modification time of each file and directory below root that has
// changed since start, and returns their paths.
//
// Go's test cache identifies a file that a test has read by its modification time when the whole
// package has finished. After an edit in between, it would store the pass for contents that no
// test has seen. The new time invalidates exactly those results.
func touchEditedSince(root string, start time.Time) (edited []string, err error) {
	now := time.Now()
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = d.Info()
		}
		switch {
		case errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrPermission): // no test can read it
			return nil
		case err != nil:
			return err
		case path != root && d.IsDir() && isUntested(d.Name()):
			return fs.SkipDir
		case d.Type() == fs.ModeSymlink || info.ModTime().Before(start):
			return nil
		}
		edited = append(edited, path)
		return os.Chtimes(path, time.Time{}, now)
	})
	return edited, err
}

// isUntested reports whether no cached test reads the directories of this name.
func isUntested(name string) bool { return name == ".git" || name == "bin" || name == "node_modules" }

// disablesCache reports whether an argument of "go test" is the flag -count.
func disablesCache(arg string) bool { return strings.HasPrefix(arg, "-count") }
