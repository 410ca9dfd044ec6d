package supervisor

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"runtime"
	"strings"
	"syscall"

	"github.com/meshkv/meshkv/internal/base/oserr"
)

// shebang matches the first line of a script, up to its interpreter. The kernel treats a carriage return as part of the path.
var shebang = regexp.MustCompile(`^#![ \t]*(/[^ \t\n]*)[ \t\n]`)

// checkInterpreter returns an error if path is a script whose interpreter does not exist.
// The kernel reports that as if the script were missing.
func checkInterpreter(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return nil // a program need not be readable
	}
	defer f.Close()
	start := make([]byte, 256)
	n, _ := f.Read(start) // likewise
	match := shebang.FindStringSubmatch(string(start[:n]))
	if match == nil || runtime.GOOS == "windows" {
		return nil
	}
	switch _, err := os.Stat(match[1]); {
	case !errors.Is(err, fs.ErrNotExist):
		return nil
	case strings.HasSuffix(match[1], "\r"):
		return fmt.Errorf("%s has Windows line endings; convert it with dos2unix", path)
	}
	return fmt.Errorf("%s needs the interpreter %q; install that, or correct the script's first line", path, match[1])
}

// explainStart returns a clearer error if the program at path has not started because of its first line.
func explainStart(path string, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return cmp.Or(checkInterpreter(path), err)
	case oserr.Is(err, syscall.ENOEXEC):
		return fmt.Errorf("%w; a script must start with a line such as #!/bin/sh, and a binary must be built for this machine", err)
	}
	return err
}
