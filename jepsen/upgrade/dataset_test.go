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
	// ownSnapshotVersion replaces snapshotVersion for the keyspace with its own log.
	ownSnapshotVersion int
	secured            bool
	backup             bool // the release has "meshkv backup"
	// extended means that the dataset has what version 0.3.0 added: changed expiries, strong
	// keys with a TTL or flags, a service, an ordered replica and a container network.
	extended bool
	// undo means that the dataset also has what version 0.4.0 added: the history of an eventual
	// keyspace, a service with tagged addresses, and a container network with WireGuard.
	undo bool
	// files means that the dataset also has what version 0.5.0 added: a push and its synced directory,
	// erasures, removed keyspaces, Consul prefixes, a service with named ports, and a named container network.
	files bool
}

var datasets = []dataset{
	{name: "0.1.0", commit: Released},
	{name: "0.1.0-snapshot", commit: Released, snapshotVersion: 1},
	{name: "0.2.0-secured", commit: released020, snapshotVersion: 2, secured: true, backup: true},
	{name: "0.3.0-secured", commit: released030, snapshotVersion: 4, ownSnapshotVersion: 3, secured: true, backup: true, extended: true},
	{name: "0.4.0-secured", commit: released040, snapshotVersion: 4, ownSnapshotVersion: 3, secured: true, backup: true, extended: true, undo: true},
	{name: "0.5.0-secured", commit: released050, snapshotVersion: 5, secured: true, backup: true, extended: true, undo: true, files: true},
}

// revokedNode is the node that a secured dataset has revoked. Only its key and
// certificate are stored.
const revokedNode = "n3"

// taggedService is a registration that needs version 0.4.0, and format 2 of service definitions.
const taggedService = `{"name":"web","port":8081,"tagged_addresses":{"wan":{"address":"192.0.2.7","port":443}}}`

// serviceWithPorts is a registration that needs version 0.5.0, and format 3 of service definitions.
const serviceWithPorts = `{"name":"web","ports":[{"name":"http","port":8082,"default":true},{"name":"admin","port":8083}]}`

// The directory deploy/site of a dataset has one file.
const (
	pushedFile = "conf.d/site.conf"
	pushedText = "listen 8080;\n"
)

func (d dataset) path(file string) string { return filepath.Join("testdata", d.name, file) }

// clusterInfo is the content of a dataset's cluster.json.
type clusterInfo struct {
	Recorded time.Time `json:"recorded"`
	// The names of the two nodes whose data directories are stored.
	Server string `json:"server"`
	Member string `json:"member"`
	// Overwritten is a time at which the key things/overwritten had the value "before".
	Overwritten time.Time `json:"overwritten,omitzero"`

	// Credentials of a secured cluster.
	AdminToken   string `json:"admin_token,omitempty"`
	ReaderToken  string `json:"reader_token,omitempty"`  // may only read the keyspace "things"
	RemovedToken string `json:"removed_token,omitempty"` // token of a client that has been removed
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

// compareAnswers returns an error unless got has the same status as want and contains
// all of its JSON values. Fields named in ignore are skipped.
func compareAnswers(want, got answer, ignore ...string) error {
	if want.Status != got.Status {
		return fmt.Errorf("got status %d, want %d: %s", got.Status, want.Status, got.Body)
	}
	before, err := documents(want.Body)
	if err != nil {
		return err
	}
	after, err := documents(got.Body)
	if err != nil {
		return err
	}
	return covers(after, before, ignore)
}

// covers returns an error unless two JSON values are equal, except that objects in got
// may have additional fields.
func covers(got, want any, ignore []string) error {
	switch want := want.(type) {
	case map[string]any:
		got, _ := got.(map[string]any)
		for name, value := range want {
			if slices.Contains(ignore, name) {
				continue
			}
			if err := covers(got[name], value, ignore); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	case []any:
		got, _ := got.([]any)
		if len(got) != len(want) {
			return fmt.Errorf("got %d values, want %d: %v", len(got), len(want), got)
		}
		for i := range want {
			if err := covers(got[i], want[i], ignore); err != nil {
				return fmt.Errorf("%d: %w", i, err)
			}
		}
	default:
		if got != want {
			return fmt.Errorf("got %v, want %v", got, want)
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
