//go:build linux

package failpoints

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// A load is a group of clients that write to one keyspace, each to its own keys. It
// records the outcome of every write, so that it can verify later reads. It is safe for
// concurrent use.
type load struct {
	keyspace  string
	useQuorum bool // whether every fourth write waits for a quorum of disks

	mu    sync.Mutex // protects the fields below
	keys  map[string]*keyState
	acked int
	next  int // number of the most recently allocated key
}

// absent is the value that represents a deleted or missing key.
const absent = ""

// A keyState holds the values that a key may validly have.
type keyState struct {
	confirmed string  // value of the last write that was acknowledged or observed; initially absent
	uncertain *string // value of a later write with unknown outcome, after which the key is never written again
}

func newLoad(keyspace string) *load {
	return &load{keyspace: keyspace, keys: make(map[string]*keyState)}
}

const (
	clients       = 4  // concurrent clients per node and keyspace
	keysPerClient = 10 // keys that each client cycles through
)

// run writes values of slightly more than size bytes at node n until ctx is done. Every
// sixth write is a delete.
func (l *load) run(ctx context.Context, n *lab.Node, size int) {
	var work sync.WaitGroup
	defer work.Wait()
	padding := strings.Repeat(".", size)
	for range clients {
		work.Go(func() {
			var keys [keysPerClient]string
			for i := 0; ctx.Err() == nil; i++ {
				key := &keys[i%keysPerClient]
				if *key == "" {
					*key = l.newKey()
				}
				to := absent
				if i%6 != 5 {
					to = fmt.Sprintf("%s %d %s", *key, i, padding)
				}
				switch l.write(ctx, n, *key, to, l.useQuorum && i%4 == 0) {
				case lab.Unknown:
					*key = "" // abandon the key: a further write could be ordered before or after this one
				case lab.Failed:
					wait.Sleep(ctx, 10*time.Millisecond)
				}
			}
		})
	}
}

func (l *load) newKey() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.next++
	return fmt.Sprintf("key-%05d", l.next)
}

// write sets key to the value to, or deletes it, and records the outcome. A failed
// quorum write counts as unknown, because the node applies it locally before it waits
// for its peers.
func (l *load) write(ctx context.Context, n *lab.Node, key, to string, quorum bool) lab.Outcome {
	method := "PUT"
	if to == absent {
		method = "DELETE"
	}
	query := ""
	if quorum {
		query = "?acks=quorum&durable"
	}
	// Wait for the response even if ctx is canceled, because an abandoned request could
	// take effect after the final read.
	outcome := lab.OutcomeOf(n.Do(context.WithoutCancel(ctx), method, "/v1/kv/"+l.keyspace+"/"+key+query, to, nil))
	if quorum && outcome == lab.Failed {
		outcome = lab.Unknown
	}
	if outcome != lab.Failed {
		l.record(key, to, outcome == lab.OK)
	}
	return outcome
}

func (l *load) record(key, to string, sure bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.keys[key]
	if k == nil {
		k = &keyState{confirmed: absent}
		l.keys[key] = k
	}
	if sure {
		k.confirmed = to
		l.acked++
	} else {
		k.uncertain = &to
	}
}

func (l *load) acknowledged() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acked
}

// verify compares a node's contents with the recorded writes and returns the
// violations. A write with unknown outcome may appear at any time, but must not
// disappear once it has been observed.
func (l *load) verify(contents map[string]string) (violations []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(l.keys)) {
		k := l.keys[key]
		got := contents[key]
		if got != k.confirmed && (k.uncertain == nil || got != *k.uncertain) {
			violations = append(violations, fmt.Sprintf("%s/%s is %s, but %s was acknowledged", l.keyspace, key, short(got), short(k.confirmed)))
		}
		if got != k.confirmed {
			k.confirmed, k.uncertain = got, nil
		}
	}
	for key := range contents {
		if l.keys[key] == nil {
			violations = append(violations, fmt.Sprintf("%s/%s exists but was never written", l.keyspace, key))
		}
	}
	return violations
}

func short(value string) string {
	if value == absent {
		return "absent"
	}
	return fmt.Sprintf("%q", strings.TrimRight(value, ". "))
}

// read returns all keys and values of the keyspace at node n.
func (l *load) read(ctx context.Context, n *lab.Node) (map[string]string, error) {
	contents := make(map[string]string)
	err := n.Do(ctx, "GET", "/v1/keys/"+l.keyspace+"?values=true", "", func(body io.Reader) error {
		for dec := json.NewDecoder(bufio.NewReader(body)); ; {
			var entry struct {
				Key   string
				Value []byte
				Error *struct{ Code string }
			}
			err := dec.Decode(&entry)
			switch {
			case errors.Is(err, io.EOF):
				return nil
			case err != nil:
				return err
			case entry.Error != nil:
				return fmt.Errorf("list failed with code %s", entry.Error.Code)
			}
			contents[entry.Key] = string(entry.Value)
		}
	})
	return contents, err
}

// check reads the keyspace at node n and returns the violations. It retries failed
// reads until ctx is done.
func (l *load) check(ctx context.Context, n *lab.Node) ([]string, error) {
	for {
		contents, err := l.read(ctx, n)
		if err == nil {
			return l.verify(contents), nil
		}
		if wait.Sleep(ctx, 50*time.Millisecond) != nil {
			return nil, fmt.Errorf("read %s at %s: %w", l.keyspace, n.Name, err)
		}
	}
}
