package api

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// goldenFile records the native protocol. For each operation it has the bytes that the
// client sends (>), the node's decoding of them (=), the bytes of the reply (<), and
// the client's decoding (:). Released versions depend on these bytes. It is safe to add
// operations, fields at the end of a request or reply, and fields anywhere in a
// document. UPDATE_GOLDEN=1 regenerates the file.
const goldenFile = "testdata/native.golden"

func TestNativeProtocolIsUnchanged(t *testing.T) {
	var got string
	synctest.Test(t, func(t *testing.T) { got = speakNative(t) }) // virtual time makes the encoded timeouts exact
	if os.Getenv("UPDATE_GOLDEN") != "" {
		if err := os.WriteFile(goldenFile, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(goldenFile)
	if err != nil {
		t.Fatal(err)
	}
	var operation string
	gotLines, wantLines := strings.Split(got, "\n"), strings.Split(string(want), "\n")
	for i := range max(len(gotLines), len(wantLines)) {
		g, w := lineOf(gotLines, i), lineOf(wantLines, i)
		if strings.HasPrefix(w, "# ") {
			operation = w
		}
		if g != w {
			t.Fatalf("%s, line %d:\n got %s\nwant %s", operation, i+1, g, w)
		}
	}
}

func lineOf(lines []string, i int) string {
	if i < len(lines) {
		return lines[i]
	}
	return "(none)"
}

// A golden records the traffic between a client and a node.
type golden struct {
	mu         sync.Mutex // protects the fields below, which take resets
	sent       []byte     // bytes that the client sent
	understood []string   // calls as the node decoded them
	answered   []byte
}

// endOfCancel is the suffix of a Cancel frame in hex: its type and timeout.
const endOfCancel = "0700"

// take returns and clears the traffic recorded so far.
func (g *golden) take() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	// A client repeats its Cancel for each event that was still in flight.
	sent := slices.CompactFunc(frames(">", g.sent), func(a, b string) bool { return a == b && strings.HasSuffix(a, endOfCancel) })
	lines := slices.Concat(sent, g.understood, frames("<", g.answered))
	g.sent, g.understood, g.answered = nil, nil, nil
	return strings.Join(lines, "\n")
}

func frames(mark string, b []byte) (lines []string) {
	for len(b) > 0 {
		n := 8 + int(binary.BigEndian.Uint32(b)&(1<<24-1))
		if n > 2000 {
			lines = append(lines, fmt.Sprintf("%s %d bytes, SHA-256 %x", mark, n, sha256.Sum256(b[:n])))
		} else {
			lines = append(lines, fmt.Sprintf("%s %x", mark, b[:n]))
		}
		b = b[n:]
	}
	return lines
}

// A tap is a client connection that records its traffic.
type tap struct {
	net.Conn
	g *golden
}

func (c tap) Write(b []byte) (int, error) {
	c.g.mu.Lock()
	c.g.sent = append(c.g.sent, b...)
	c.g.mu.Unlock()
	return c.Conn.Write(b)
}

func (c tap) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.g.mu.Lock()
	c.g.answered = append(c.g.answered, b[:n]...)
	c.g.mu.Unlock()
	return n, err
}

// goldenLatency is the one-way delay between the client and the node. It makes the
// record deterministic: the node sends all events of a watch before the client's
// cancellation can reach it.
const goldenLatency = time.Millisecond

// settleGolden waits until the last frames have arrived and were answered.
func settleGolden() {
	synctest.Sleep(4 * goldenLatency)
}

func speakNative(t *testing.T) string {
	g := &golden{}
	network := testnet.New(1)
	network.SetDelay(testnet.Route{}, goldenLatency)
	ln, err := network.Host("node").ListenTCP(":0")
	if err != nil {
		t.Fatal(err)
	}
	b := &goldenNode{g: g}
	b.server = serveOn(t, ln, b, Options{})
	open := func(o client.DialOptions) *client.Client {
		o.Dialer = func(ctx context.Context) (net.Conn, error) {
			c, err := network.Host("client").DialTCP(ctx, ln.Addr().String())
			if err != nil {
				return nil, err
			}
			return tap{c, g}, nil
		}
		c := dial(t, "node", &o)
		settleGolden()
		g.sent, g.answered = nil, nil // discard the HTTP upgrade
		return c
	}
	c, relayed := open(client.DialOptions{}), client.DialOptions{Member: "other"}
	var text strings.Builder
	for _, op := range goldenOperations {
		cc := c
		if op.relayed {
			cc = open(relayed)
		}
		result, err := op.call(t.Context(), cc)
		settleGolden()
		if err != nil {
			result = err
		}
		fmt.Fprintf(&text, "# %s\n%s\n: %s\n\n", op.name, g.take(), describe(result))
	}
	return text.String()
}

// describe formats v without pointer addresses, and with times in UTC.
func describe(v any) string {
	switch v := v.(type) {
	case client.Entry:
		v.Modified, v.Expires = v.Modified.UTC(), v.Expires.UTC()
		for i := range v.Siblings {
			v.Siblings[i].Modified = v.Siblings[i].Modified.UTC()
		}
		return fmt.Sprintf("%+v", v)
	case client.Element:
		v.Modified, v.Expires = v.Modified.UTC(), v.Expires.UTC()
		return fmt.Sprintf("%+v", v)
	case client.View:
		v.Modified = v.Modified.UTC()
		return fmt.Sprintf("%+v", v)
	case client.History:
		v.Since, v.OpsSince = v.Since.UTC(), v.OpsSince.UTC()
		for i := range v.Events {
			v.Events[i].Modified, v.Events[i].Arrived = v.Events[i].Modified.UTC(), v.Events[i].Arrived.UTC()
		}
		return fmt.Sprintf("%+v", v)
	case client.ReplicaComparison:
		v.At = v.At.UTC()
		return fmt.Sprintf("%+v", v)
	case client.Event:
		prev := "none"
		if v.Prev != nil {
			prev = describe(*v.Prev)
		}
		return fmt.Sprintf("%s %s, before: %s, %q %q %v %v", v.Type, describe(v.Entry), prev, v.Reason, v.Cursor, v.More, v.Mine)
	case error:
		if c, ok := errors.AsType[*client.WriteConcernError](v); ok {
			return fmt.Sprintf("%v (%d of %d)", v, c.Acked, c.Want)
		}
		return fmt.Sprintf("%v (no keyspace: %v)", v, errors.Is(v, client.ErrNoKeyspace))
	}
	return fmt.Sprintf("%+v", v)
}

func all[T any](items iter.Seq2[T, error]) (any, error) {
	var text []string
	for item, err := range items {
		if err != nil {
			return nil, err
		}
		text = append(text, describe(item))
	}
	return strings.Join(text, "; "), nil
}

// goldenOperations together use every field of every request and reply.
var goldenOperations = []struct {
	name    string
	relayed bool
	call    func(ctx context.Context, c *client.Client) (any, error)
}{
	{"put", false, func(ctx context.Context, c *client.Client) (any, error) {
		return keyspaceOf(c).Put(ctx, "key", []byte("value"), nil)
	}},
	{"put of all options", false, func(ctx context.Context, c *client.Client) (any, error) {
		var token client.Token
		v, err := keyspaceOf(c).Put(ctx, "key", nil, &client.PutOptions{
			TTL: 90 * time.Second, Ephemeral: true, Durable: true, Acks: client.AcksQuorum, IfAbsent: true, IfVersion: client.Version{Inc: 1, Seq: 2},
			After: "1-2", Token: &token, Session: 77,
		})
		return fmt.Sprint(v, token), err
	}},
	{"put without enough acknowledgements", false, func(ctx context.Context, c *client.Client) (any, error) {
		return keyspaceOf(c).Put(ctx, "too few", []byte("value"), &client.PutOptions{Acks: 3})
	}},
	{"get", false, func(ctx context.Context, c *client.Client) (any, error) {
		return keyspaceOf(c).Get(ctx, "key", nil)
	}},
	{"get of all options", false, func(ctx context.Context, c *client.Client) (any, error) {
		var token client.Token
		e, err := keyspaceOf(c).Get(ctx, "key", &client.GetOptions{Linearizable: true, Local: true, Revision: 300, After: "1-2", Token: &token, Siblings: true})
		return describe(e) + " " + string(token), err
	}},
	{"get without a keyspace", false, func(ctx context.Context, c *client.Client) (any, error) {
		return keyspaceOf(c).Get(ctx, "none", nil)
	}},
	{"get of nothing, with a token", false, func(ctx context.Context, c *client.Client) (any, error) {
		var token client.Token
		_, err := keyspaceOf(c).Get(ctx, "none", &client.GetOptions{Token: &token})
		return describe(err) + " " + string(token), nil
	}},
	{"delete", false, func(ctx context.Context, c *client.Client) (any, error) {
		return keyspaceOf(c).Delete(ctx, "key", nil)
	}},
	{"delete of all options", false, func(ctx context.Context, c *client.Client) (any, error) {
		var token client.Token
		d, err := keyspaceOf(c).Delete(ctx, "key", &client.DeleteOptions{Durable: true, Acks: client.AcksAll, IfVersion: client.Version{Seq: 9}, After: "1-2", Token: &token})
		return fmt.Sprint(d, token), err
	}},
	{"list", false, func(ctx context.Context, c *client.Client) (any, error) { return all(keyspaceOf(c).List(ctx, "", nil)) }},
	{"list of all options", false, func(ctx context.Context, c *client.Client) (any, error) {
		var token client.Token
		var at uint64
		text, err := all(keyspaceOf(c).List(ctx, "k", &client.ListOptions{
			Limit: 500, After: "kex", KeysOnly: true, Seen: "1-2", Token: &token, Local: true, Revision: 300, At: &at,
		}))
		return fmt.Sprint(text, token, at), err
	}},
	{"list in two pages", false, func(ctx context.Context, c *client.Client) (any, error) {
		n := 0
		for _, err := range keyspaceOf(c).List(ctx, "large", &client.ListOptions{Limit: 5}) {
			if err != nil {
				return nil, err
			}
			n++
		}
		return n, nil
	}},
	{"update", false, func(ctx context.Context, c *client.Client) (any, error) {
		return keyspaceOf(c).Update(ctx, []client.Change{
			{Verb: client.VerbPut, Key: "a", Value: []byte("v"), TTL: time.Minute, Ephemeral: true},
			{Verb: client.VerbMapPut, Key: "b", Path: []string{"x", "y"}, Value: []byte{}},
			{Verb: client.VerbCounterAdd, Key: "c", N: -5},
			{Verb: client.VerbBoundedCreate, Key: "d", N: 10, Bound: -3},
			{Verb: client.VerbBoundedTransfer, Key: "d", N: 4, To: "other"},
		}, nil)
	}},
	{"update of all options", false, func(ctx context.Context, c *client.Client) (any, error) {
		var token client.Token
		v, err := keyspaceOf(c).Update(ctx, []client.Change{{Verb: client.VerbFlagEnable, Key: "a"}}, &client.UpdateOptions{
			Durable: true, Acks: 2, Override: true, After: "1-2", Token: &token,
		})
		return fmt.Sprint(v, token), err
	}},
	{"view", false, func(ctx context.Context, c *client.Client) (any, error) {
		var token client.Token
		v, err := keyspaceOf(c).View(ctx, "key", &client.GetOptions{After: "1-2", Token: &token})
		return describe(v) + " " + string(token), err
	}},
	{"elements", false, func(ctx context.Context, c *client.Client) (any, error) {
		return all(keyspaceOf(c).Elements(ctx, "key", nil))
	}},
	{"elements of all options", false, func(ctx context.Context, c *client.Client) (any, error) {
		var token client.Token
		text, err := all(keyspaceOf(c).Elements(ctx, "key", &client.ElementsOptions{
			Type: client.TypeMap, Under: []string{"x"}, After: "place", Limit: 7, Seen: "1-2", Token: &token,
		}))
		return fmt.Sprint(text, token), err
	}},
	{"info", false, func(ctx context.Context, c *client.Client) (any, error) { return keyspaceOf(c).Info(ctx) }},
	{"digest", false, func(ctx context.Context, c *client.Client) (any, error) { return keyspaceOf(c).Digest(ctx) }},
	{"watch", false, func(ctx context.Context, c *client.Client) (any, error) {
		w, err := keyspaceOf(c).Watch(ctx, "k", &client.WatchOptions{From: "cursor", UpdatesOnly: true, Exact: true})
		if err != nil {
			return nil, err
		}
		defer w.Close()
		var events []string
		for range goldenEvents {
			ev, err := w.Next(ctx)
			if err != nil {
				return nil, err
			}
			events = append(events, describe(ev))
		}
		return strings.Join(events, "; "), nil
	}},
	{"contents", false, func(ctx context.Context, c *client.Client) (any, error) {
		for _, err := range client.Contents(ctx, keyspaceOf(c)) {
			return describe(err), nil // any events recorded here belong to another watch
		}
		return nil, nil
	}},
	{"keyspaces", false, func(ctx context.Context, c *client.Client) (any, error) { return c.Keyspaces(ctx) }},
	{"members", false, func(ctx context.Context, c *client.Client) (any, error) { return c.Members(ctx) }},
	{"status", false, func(ctx context.Context, c *client.Client) (any, error) { return c.Status(ctx) }},
	{"leave", false, func(ctx context.Context, c *client.Client) (any, error) { return nil, c.Leave(ctx) }},
	{"force leave", false, func(ctx context.Context, c *client.Client) (any, error) { return nil, c.ForceLeave(ctx, "other") }},
	{"strong call", false, func(ctx context.Context, c *client.Client) (any, error) {
		return c.StrongCall(ctx, "strong", &client.StrongCall{
			Kind: client.CallTxn, Request: "lane/1", Txn: &client.Txn{
				Compares: []client.Compare{client.Guard("lock", 5)}, Then: []client.TxnOp{{Put: &client.TxnPut{Key: "a", Value: []byte("v")}}},
			},
		})
	}},
	{"create a keyspace", false, func(ctx context.Context, c *client.Client) (any, error) {
		return nil, c.CreateKeyspace(ctx, client.KeyspaceSpec{Name: "strong", Mode: "strong", Voters: 3, Quota: 1 << 30, OwnLog: true})
	}},
	{"remove a keyspace", false, func(ctx context.Context, c *client.Client) (any, error) { return nil, c.RemoveKeyspace(ctx, "strong") }},
	{"describe a strong keyspace", false, func(ctx context.Context, c *client.Client) (any, error) { return c.StrongInfo(ctx, "strong") }},
	{"add a voter", false, func(ctx context.Context, c *client.Client) (any, error) {
		return nil, c.AddVoter(ctx, "strong", "other")
	}},
	{"remove a voter", false, func(ctx context.Context, c *client.Client) (any, error) {
		return nil, c.RemoveVoter(ctx, "strong", "other")
	}},
	{"decommission", false, func(ctx context.Context, c *client.Client) (any, error) { return nil, c.Decommission(ctx, "other") }},
	{"recover", false, func(ctx context.Context, c *client.Client) (any, error) {
		return c.RecoverKeyspace(ctx, "strong", "other")
	}},
	{"take a server back", false, func(ctx context.Context, c *client.Client) (any, error) { return nil, c.TakeBack(ctx, "other") }},
	{"compare replicas", false, func(ctx context.Context, c *client.Client) (any, error) { return c.CompareReplicas(ctx, "strong") }},
	{"history", false, func(ctx context.Context, c *client.Client) (any, error) {
		return c.History(ctx, "k", "key", &client.HistoryOptions{Limit: 20, Local: true})
	}},
	{"settings", false, func(ctx context.Context, c *client.Client) (any, error) { return c.Settings(ctx, "k") }},
	{"change settings", false, func(ctx context.Context, c *client.Client) (any, error) {
		frozen, schema := true, `{"type":"object"}`
		return c.ChangeSettings(ctx, "k", client.SettingsChange{Frozen: &frozen, Schema: &schema})
	}},
	{"known", false, func(ctx context.Context, c *client.Client) (any, error) { return c.Known(ctx, "k 1", 9) }},
	{"relayed get", true, func(ctx context.Context, c *client.Client) (any, error) {
		return keyspaceOf(c).Get(ctx, "key", &client.GetOptions{Local: true})
	}},
	{"relayed members", true, func(ctx context.Context, c *client.Client) (any, error) { return c.Members(ctx) }},
	{"relayed get without a keyspace", true, func(ctx context.Context, c *client.Client) (any, error) {
		return keyspaceOf(c).Get(ctx, "none", nil)
	}},
	{"put under a lock", false, func(ctx context.Context, c *client.Client) (any, error) {
		return keyspaceOf(c).Put(ctx, "key", []byte("value"), &client.PutOptions{Guard: client.LockToken{Lock: "lock", Token: 7}})
	}},
}

func keyspaceOf(c *client.Client) client.Keyspace {
	ks, err := c.Keyspace(context.Background(), "k")
	if err != nil {
		panic(err)
	}
	return ks
}
