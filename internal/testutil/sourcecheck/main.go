// Sourcecheck applies the rules that go vet does not know. "make lint" runs it in the repository root.
//
//	go run ./internal/testutil/sourcecheck [-base COMMIT]
//
// It compares the working tree with a base commit, and reports
//
//   - a statement in an if header whose result the condition does not use,
//   - product code that searches, compares or edits the text of an error,
//   - product code that calls fsync without package durable, and
//   - a type that has over 100 methods, and more than it had.
//
// The rule for the text of errors has no exceptions. Other code of the base commit may stay, and
// may move to another file, as long as it is unchanged.
package main

import (
	"archive/tar"
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"strings"
)

func main() {
	base := flag.String("base", "85d5c322", "the `commit` whose code is exempt")
	flag.Parse()
	log.SetFlags(0)
	log.SetPrefix("sourcecheck: ")
	before, err := surveyCommit(*base)
	if err != nil {
		log.Fatalf("read commit %s: %v; in a shallow clone, run \"git fetch --unshallow\"", *base, err)
	}
	after, err := surveyWorkingTree()
	if err != nil {
		log.Fatalf("read the working tree: %v", err)
	}
	if reports := after.regressions(before); len(reports) > 0 {
		fmt.Println(strings.Join(reports, "\n"))
		os.Exit(1)
	}
}

func surveyCommit(commit string) (*survey, error) {
	archive, err := git("archive", commit, "--", "*.go")
	if err != nil {
		return nil, err
	}
	s := newSurvey()
	files := tar.NewReader(bytes.NewReader(archive))
	for {
		header, err := files.Next()
		if errors.Is(err, io.EOF) {
			return s, nil
		}
		if err != nil {
			return nil, err
		}
		if header.Typeflag != tar.TypeReg {
			continue
		}
		if err := s.add(header.Name, files); err != nil {
			return nil, err
		}
	}
}

func surveyWorkingTree() (*survey, error) {
	names, err := git("ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", "*.go")
	if err != nil {
		return nil, err
	}
	s := newSurvey()
	for name := range strings.FieldsFuncSeq(string(names), func(r rune) bool { return r == 0 }) {
		source, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) { // deleted, but still in the index
			continue
		}
		if err != nil {
			return nil, err
		}
		if err := s.add(name, bytes.NewReader(source)); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func git(args ...string) ([]byte, error) {
	cmd := exec.Command("git", args...)
	cmd.Stderr = os.Stderr
	return cmd.Output()
}
