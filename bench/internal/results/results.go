// Package results writes and reads measurements in Go's benchmark format
// (https://go.dev/design/14313-benchmark-format), which is the input of benchstat.
package results

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
)

// A Result is one sample of one metric.
type Result struct {
	Name  string // the benchmark, capitalized and without spaces, as in "Get/keys=1000"
	Value float64
	Unit  string // without spaces, as in "ns/op"
}

// A File is the path of a file of results. The empty File discards results.
type File string

// RegisterFlag defines the flag -results, which sets f.
func (f *File) RegisterFlag() {
	flag.StringVar((*string)(f), "results", "", "also append the main figures to this `file`, in the format that benchstat reads")
}

// Append adds results to the file, and creates it if necessary.
func (f File) Append(results ...Result) error {
	if f == "" {
		return nil
	}
	var lines []byte
	for _, r := range results {
		lines = fmt.Appendf(lines, "Benchmark%s 1 %g %s\n", r.Name, r.Value, r.Unit)
	}
	out, err := os.OpenFile(string(f), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return fmt.Errorf("record results: %w", err)
	}
	_, err = out.Write(lines)
	if err := errors.Join(err, out.Close()); err != nil {
		return fmt.Errorf("record results: %w", err)
	}
	return nil
}

// Read returns the results that Append has written, in order.
func (f File) Read() ([]Result, error) {
	text, err := os.ReadFile(string(f))
	if err != nil {
		return nil, fmt.Errorf("read results: %w", err)
	}
	var all []Result
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(strings.TrimPrefix(line, "Benchmark"))
		if len(fields) != 4 {
			return nil, fmt.Errorf("read results: malformed line %q in %s", line, f)
		}
		value, err := strconv.ParseFloat(fields[2], 64)
		if err != nil {
			return nil, fmt.Errorf("read results from %s: %w", f, err)
		}
		all = append(all, Result{Name: fields[0], Value: value, Unit: fields[3]})
	}
	return all, nil
}
