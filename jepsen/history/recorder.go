package history

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"sync"
	"time"
)

// A Recorder writes a history to a file, one line of JSON per operation, in completion
// order. The file is complete only after Close. A Recorder is safe for concurrent use.
type Recorder struct {
	start time.Time

	mu     sync.Mutex // protects the fields below
	file   *os.File
	lines  *bufio.Writer // buffers writes to file
	ops    int
	counts map[string]map[Outcome]int
	err    error // first error; nothing is recorded after it
}

// Create starts a history in a new file.
func Create(path string) (*Recorder, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, fmt.Errorf("create history: %w", err)
	}
	return &Recorder{start: time.Now(), file: f, lines: bufio.NewWriterSize(f, 1<<16), counts: make(map[string]map[Outcome]int)}, nil
}

// Now returns the monotonic time since the history was created.
func (r *Recorder) Now() time.Duration { return time.Since(r.start) }

// Do runs call and records it as an operation with the arguments in. The caller sets
// the client, node, name and key in o. The result, which may be nil, and the outcome
// come from call.
func (r *Recorder) Do(o Op, in any, call func() (out any, outcome Outcome, err error)) Outcome {
	o.Begin = r.Now()
	out, outcome, err := call()
	o.End, o.Outcome = r.Now(), outcome
	if err != nil {
		o.Error = err.Error()
	}
	r.add(o, in, out)
	return outcome
}

func (r *Recorder) add(o Op, in, out any) {
	var inErr, outErr error
	if in != nil {
		o.In, inErr = json.Marshal(in)
	}
	if out != nil && o.Outcome == OK {
		o.Out, outErr = json.Marshal(out)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	o.Index = r.ops
	line, err := json.Marshal(o)
	if err = errors.Join(r.err, inErr, outErr, err); err == nil {
		_, err = r.lines.Write(append(line, '\n'))
	}
	if err != nil {
		r.err = err
		return
	}
	r.ops++
	if r.counts[o.Name] == nil {
		r.counts[o.Name] = make(map[Outcome]int)
	}
	r.counts[o.Name][o.Outcome]++
}

// Counts returns the number of operations recorded so far, by name and outcome.
func (r *Recorder) Counts() map[string]map[Outcome]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	counts := make(map[string]map[Outcome]int, len(r.counts))
	for name, outcomes := range r.counts {
		counts[name] = make(map[Outcome]int, len(outcomes))
		maps.Copy(counts[name], outcomes)
	}
	return counts
}

// Close flushes the history, and returns an error if any operation could not be
// written.
func (r *Recorder) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return errors.Join(r.err, r.lines.Flush(), r.file.Close())
}

// ReadFile reads a history from a file.
func ReadFile(path string) ([]Op, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("read history: %w", err)
	}
	defer f.Close()
	ops, err := Read(f)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return ops, nil
}

// Read reads a history in the format that a Recorder writes.
func Read(from io.Reader) (ops []Op, err error) {
	in := json.NewDecoder(bufio.NewReaderSize(from, 1<<16))
	for {
		var o Op
		if err := in.Decode(&o); errors.Is(err, io.EOF) {
			return ops, nil
		} else if err != nil {
			return nil, fmt.Errorf("operation %d: %w", len(ops), err)
		}
		if o.Index != len(ops) {
			return nil, fmt.Errorf("operation %d has index %d", len(ops), o.Index)
		}
		ops = append(ops, o)
	}
}
