package upgrade

import (
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// A dataset is a directory in testdata with files that a released binary wrote.
type dataset struct {
	name   string
	commit string
	// snapshotVersion is the version of the Raft snapshots that the server has.
	// It is 0 if there are none, and all strong data is in the journal.
	snapshotVersion int
	secured         bool
	backup          bool // the release has "meshkv backup"
}

var datasets = []dataset{
	{name: "0.1.0", commit: Released},
	{name: "0.1.0-snapshot", commit: Released, snapshotVersion: 1},
	{name: "0.2.0-secured", commit: released020, snapshotVersion: 2, secured: true, backup: true},
}

// revokedNode is the node that a secured dataset has revoked. Only its key and
// certificate are stored.
const revokedNode = "n3"

func (d dataset) path(file string) string { return filepath.Join("testdata", d.name, file) }

// clusterInfo is the content of a dataset's cluster.json.
type clusterInfo struct {
	Recorded time.Time `json:"recorded"`
	// The names of the two nodes whose data directories are stored.
	Server string `json:"server"`
	Member string `json:"member"`

	// Credentials of a secured cluster.
	AdminToken   string `json:"admin_token,omitempty"`
	ReaderToken  string `json:"reader_token,omitempty"`  // may only read the keyspace "things"
	RemovedToken string `json:"removed_token,omitempty"` // of a client that was removed
	JoinToken    string `json:"join_token,omitempty"`    // does not expire
}

// An answer is a node's response to a GET request.
type answer struct {
	Node   string `json:"node"`
	Path   string `json:"path"`
	Status int    `json:"status"`
	Body   string `json:"body"`
}

func (d dataset) info(t *testing.T) (info clusterInfo) {
	t.Helper()
	text, err := os.ReadFile(d.path("cluster.json"))
	must(t, err)
	must(t, json.Unmarshal(text, &info))
	return info
}

// answers returns what the released binary answered just before it stopped.
func (d dataset) answers(t *testing.T) (answers []answer) {
	t.Helper()
	must(t, json.NewDecoder(d.gunzip(t, "answers.json.gz")).Decode(&answers))
	if len(answers) == 0 {
		t.Fatalf("dataset %s has no answers", d.name)
	}
	return answers
}

// gunzip opens a compressed file of the dataset.
func (d dataset) gunzip(t *testing.T, file string) io.Reader {
	t.Helper()
	f, err := os.Open(d.path(file))
	must(t, err)
	t.Cleanup(func() { f.Close() })
	r, err := gzip.NewReader(f)
	must(t, err)
	return r
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// same returns an error unless the answer is contains everything that was does.
// JSON fields with the names in but are ignored.
func same(was, is answer, but ...string) error {
	if was.Status != is.Status {
		return fmt.Errorf("status %d, it was %d: %s", is.Status, was.Status, is.Body)
	}
	before, err := documents(was.Body)
	if err != nil {
		return err
	}
	after, err := documents(is.Body)
	if err != nil {
		return err
	}
	return covers(after, before, but)
}

// covers returns an error unless two JSON values are equal, except that objects
// in is may have additional fields.
func covers(is, was any, but []string) error {
	switch was := was.(type) {
	case map[string]any:
		is, _ := is.(map[string]any)
		for name, value := range was {
			if slices.Contains(but, name) {
				continue
			}
			if err := covers(is[name], value, but); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	case []any:
		is, _ := is.([]any)
		if len(is) != len(was) {
			return fmt.Errorf("%d values, there were %d: %v", len(is), len(was), is)
		}
		for i := range was {
			if err := covers(is[i], was[i], but); err != nil {
				return fmt.Errorf("%d: %w", i, err)
			}
		}
	default:
		if is != was {
			return fmt.Errorf("%v, it was %v", is, was)
		}
	}
	return nil
}

// documents parses a sequence of JSON values.
func documents(text string) (all []any, err error) {
	for in := json.NewDecoder(strings.NewReader(text)); ; {
		var one any
		if err := in.Decode(&one); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return nil, err
		}
		all = append(all, one)
	}
}
