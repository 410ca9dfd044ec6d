package mutants

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// A Mutant is a patch that injects a bug, described by the header lines of its file.
type Mutant struct {
	Name     string // file name without ".patch"
	File     string
	What     string   // first line of the patch, which describes the bug
	Breaks   string   // the guarantee that the bug violates
	Anomaly  string   // what a checker should observe
	Workload string   // the workload that exposes the bug
	Faults   []string // faults needed to expose the bug; empty if none are

	// FoundIn is the length of a run that is known to detect the mutant, or 0 if the patch does not state one.
	FoundIn time.Duration
}

// A Check is a patch that removes one safeguard from the product, and the Go test that fails without it.
type Check struct {
	Name, File, What, Breaks string // same meaning as in Mutant
	Package, Test            string
	Seed                     string // with which the random operator finds the bug; empty for other tests
	Plan                     string // replaces Seed if a generated plan finds the bug only in some runs
}

// Checks reads the headers of all patches in dir, sorted by name.
func Checks(dir string) (all []Check, err error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.patch"))
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("no patches in %s", dir)
	}
	for _, file := range files {
		c, test := Check{Name: nameOf(file), File: file}, ""
		fields := map[string]*string{"Breaks": &c.Breaks, "Test": &test}
		if filepath.Base(dir) == "operator" {
			if _, err := readHeader(file, map[string]*string{"Plan": &c.Plan}); err != nil {
				fields["Seed"] = &c.Seed
			}
		}
		what, cerr := readHeader(file, fields)
		c.What = what
		c.Package, c.Test, _ = strings.Cut(test, " ")
		all, err = append(all, c), errors.Join(err, cerr)
	}
	return all, err
}

func nameOf(file string) string { return strings.TrimSuffix(filepath.Base(file), ".patch") }

// readHeader parses the text that precedes the diff in a patch file. It returns the
// first line, and stores the value of each "Name: value" line in named[Name]. A field
// that is still empty afterward is an error.
func readHeader(file string, named map[string]*string) (what string, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	head, _, _ := strings.Cut(string(text), "\ndiff --git ")
	what, _, _ = strings.Cut(head, "\n")
	for name, to := range named {
		for line := range strings.Lines(head) {
			if value, ok := strings.CutPrefix(line, name+": "); ok {
				*to = strings.TrimSpace(value)
			}
		}
		if *to == "" {
			err = errors.Join(err, fmt.Errorf("%s has no line %q", file, name+": …"))
		}
	}
	return what, err
}

// All reads the headers of all mutants in dir, sorted by name.
func All(dir string) (all []Mutant, err error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.patch"))
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("no patches in %s", dir)
	}
	for _, file := range files {
		m, merr := Read(file)
		all, err = append(all, m), errors.Join(err, merr)
	}
	return all, err
}

// Read parses the header of a mutant's patch file. It returns an error if a required
// line is missing.
func Read(file string) (m Mutant, err error) {
	m.File, m.Name = file, nameOf(file)
	faults, foundIn := "", "0s" // "Found in" is optional
	m.What, err = readHeader(file, map[string]*string{"Breaks": &m.Breaks, "Anomaly": &m.Anomaly, "Workload": &m.Workload, "Faults": &faults, "Found in": &foundIn})
	var perr error
	if m.FoundIn, perr = time.ParseDuration(foundIn); perr != nil {
		err = errors.Join(err, fmt.Errorf("%s: Found in: %w", file, perr))
	}
	if faults != "none" {
		m.Faults = strings.Split(faults, ",")
	}
	return m, err
}
