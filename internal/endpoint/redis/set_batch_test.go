package redis

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/api"
)

// A fullKeyspace accepts every key except "refused", for which it returns client.ErrFull.
type fullKeyspace struct {
	client.Keyspace
	mu   sync.Mutex // protects the fields below
	keys map[string]string
}

func (k *fullKeyspace) take(changes ...client.Change) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if slices.ContainsFunc(changes, func(c client.Change) bool { return c.Key == "refused" }) {
		return client.ErrFull
	}
	for _, c := range changes {
		k.keys[c.Key] = string(c.Value)
	}
	return nil
}

// Get implements client.Keyspace.
func (k *fullKeyspace) Get(_ context.Context, key string, _ *client.GetOptions) (client.Entry, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return client.Entry{Key: key, Value: []byte(k.keys[key])}, nil
}

// Put implements client.Keyspace.
func (k *fullKeyspace) Put(_ context.Context, key string, value []byte, _ *client.PutOptions) (client.Version, error) {
	return client.Version{}, k.take(client.Change{Key: key, Value: value})
}

// Update implements client.Keyspace.
func (k *fullKeyspace) Update(_ context.Context, changes []client.Change, _ *client.UpdateOptions) (client.Version, error) {
	return client.Version{}, k.take(changes...)
}

// A fakeNode executes all calls on one keyspace.
type fakeNode struct{ keyspace client.Keyspace }

// Call implements client.Caller.
func (n *fakeNode) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	return c.On(ctx, n.keyspace)
}

// Watch implements client.Caller.
func (n *fakeNode) Watch(ctx context.Context, c *client.Call) (client.Watch, error) {
	return n.keyspace.Watch(ctx, c.Key, c.Watch)
}

// newFakeServer returns a server for n, and stops it when the test ends.
func newFakeServer(t *testing.T, n *fakeNode) *Server {
	t.Helper()
	s, err := NewServer(api.New(n, api.Options{}), Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Stop(context.Background()) })
	return s
}

// connect returns the client's end of a new connection, and closes it when the test ends.
func connect(t *testing.T, s *Server) net.Conn {
	near, far := net.Pipe()
	t.Cleanup(func() { near.Close() })
	s.startConn(far)
	return near
}

// A rejected SET does not affect the concurrent SETs of other connections.
func TestConcurrentSetsFailIndependently(t *testing.T) {
	keyspace := &fullKeyspace{keys: make(map[string]string)}
	s := newFakeServer(t, &fakeNode{keyspace})
	const clients, each = 16, 50
	var work sync.WaitGroup
	for i := range clients {
		work.Go(func() {
			near := connect(t, s)
			answers := bufio.NewReader(near)
			for n := range each {
				key, want := fmt.Sprintf("%d-%d", i, n), "+OK"
				if i == 0 {
					key, want = "refused", "-OOM"
				}
				fmt.Fprintf(near, "SET %s %d\r\n", key, n)
				if got, err := answers.ReadString('\n'); err != nil || !strings.HasPrefix(got, want) {
					t.Errorf("SET %s: got %q and %v, want %s", key, got, err, want)
					return
				}
			}
		})
	}
	work.Wait()
	if got, want := len(keyspace.keys), (clients-1)*each; got != want {
		t.Errorf("got %d keys, want %d", got, want)
	}
}
