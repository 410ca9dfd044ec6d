package keyspace

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/storage"
)

// getSeen reads key after catching up with the token after, and returns the response's
// consistency token.
func getSeen(t *testing.T, k *Keyspace, key string, after client.Token) (value string, token client.Token, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	e, err := k.Get(ctx, key, &client.GetOptions{After: after, Token: &token})
	if len(token) > client.MaxTokenBytes {
		t.Errorf("a token of %d bytes", len(token))
	}
	return string(e.Value), token, err
}

// A not-found response carries a consistency token too, so a client session never sees
// a deleted key reappear on another node.
func TestTokenOfNotFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTrio(t)
		put(t, tr.nodes[0], "k", "v", nil)
		time.Sleep(time.Second)
		tr.cut[2].Store(true)
		mustDelete(t, tr.nodes[0], "k")
		_, token, err := getSeen(t, tr.nodes[0], "k", "")
		if !errors.Is(err, client.ErrNotFound) || token == "" {
			t.Fatalf("token %q, %v", token, err)
		}
		if v, _, err := getSeen(t, tr.nodes[2], "k", ""); v != "v" {
			t.Fatalf("test setup: the partitioned node should still have the key: %q, %v", v, err)
		}
		if _, next, err := getSeen(t, tr.nodes[2], "k", token); !errors.Is(err, client.ErrNotCaughtUp) || next != "" {
			t.Errorf("got %v and token %q", err, next)
		}
		tr.cut[2].Store(false)
		if _, _, err := getSeen(t, tr.nodes[2], "k", token); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("got %v after the deletion has arrived", err)
		}
	})
}

// A write with a consistency token waits for everything that the client session has
// seen.
func TestWriteAfterToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTrio(t)
		tr.cut[2].Store(true)
		tr.nodes[2].env.Clock.bound.Store(math.MaxUint64) // its disk is blocked, so it cannot extend the bound
		var token client.Token
		if _, err := tr.nodes[0].Put(t.Context(), "k", []byte("1"), &client.PutOptions{Token: &token}); err != nil {
			t.Fatal(err)
		}
		write := func(value string) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := tr.nodes[2].Put(ctx, "k", []byte(value), &client.PutOptions{After: token, Token: &token})
			return err
		}
		if err := write("2"); !errors.Is(err, client.ErrNotCaughtUp) || errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v", err)
		}
		tr.cut[2].Store(false)
		if err := write("3"); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		e, err := tr.nodes[1].Get(ctx, "k", &client.GetOptions{After: token, Siblings: true})
		if err != nil || string(e.Value) != "3" || len(e.Siblings) > 0 {
			t.Errorf("got %+v, %v", e, err)
		}
	})
}

// manyWriters returns a state whose clock has entries for 300 incarnations.
func manyWriters() storage.KeyspaceState {
	c := crdt.NewClock()
	for i := range 300 {
		c.Add(crdt.Span{Inc: crdt.Inc(i+10) << 22, Lo: 1, Hi: 5})
	}
	return storage.KeyspaceState{Clock: c}
}

// askingPair returns two replicas with the given states. The second can query the first
// for its clock, and asked counts those queries.
func askingPair(first, second storage.KeyspaceState) (a, b *Keyspace, asked *int) {
	asked = new(int)
	ask := func(_ context.Context, id string, of crdt.Inc, life uint32) ([]byte, error) {
		*asked++
		return a.Known(life)
	}
	envs := []*Env{testEnv(), testEnv()}
	envs[1].Name, envs[1].Inc, envs[1].Inquire = "n2", 2<<22, ask
	envs[1].Owners.Set(2<<22, Owner{Name: "n2"})
	envs[1].Owners.Set(testInc, Owner{Name: "n1"})
	return Open("ks", envs[0], first, time.Now()), Open("ks", envs[1], second, time.Now()), asked
}

// With very many writers, a token lists the most recent ones and a hash of the rest. A
// replica with a different hash queries the issuer.
func TestTokenOfManyWriters(t *testing.T) {
	old := crdt.Span{Inc: 12 << 22, Lo: 6, Hi: 6}
	for _, tt := range []struct {
		name         string
		theirs, ours []crdt.Span
		asked        int
		gone         bool
		want         error
		says         string
	}{
		{name: "equal", want: client.ErrNotFound},
		{name: "more is known here", ours: []crdt.Span{old}, asked: 1, want: client.ErrNotFound},
		{name: "less is known here", theirs: []crdt.Span{old}, asked: 1, want: client.ErrNotCaughtUp, says: "1 writes have not arrived yet"},
		{name: "issuer is gone", ours: []crdt.Span{old}, asked: 1, gone: true, want: client.ErrNotCaughtUp, says: "start a new client session"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				theirs, ours := manyWriters(), manyWriters()
				theirs.Clock.AddAll(tt.theirs)
				ours.Clock.AddAll(tt.ours)
				a, b, asked := askingPair(theirs, ours)
				_, token, _ := getSeen(t, a, "k", "")
				if tt.gone {
					a.Close()
				}
				_, _, err := getSeen(t, b, "k", token)
				if !errors.Is(err, tt.want) || !strings.Contains(fmt.Sprint(err), tt.says) || *asked != tt.asked {
					t.Errorf("got %v after %d queries", err, *asked)
				}
			})
		})
	}
}

// A provisional cell is readable before its dot is in the clock. The token lists such
// dots explicitly. If there are too many, the read waits for the anti-entropy round to
// finish.
func TestTokenOfProvisional(t *testing.T) {
	state := func(n int) (st storage.KeyspaceState) {
		for i := range n {
			d := crdt.Dot{Inc: crdt.Inc(i+10) << 22, Seq: 5}
			st.Cells = append(st.Cells, &crdt.Cell{Key: fmt.Sprintf("k%03d", i), Kind: crdt.KindRegister, Dot: d, HLC: crdt.HLCAt(1), Value: []byte("v")})
		}
		return st
	}
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := askingPair(state(1), storage.KeyspaceState{})
		v, token, err := getSeen(t, a, "k000", "")
		if v != "v" || err != nil {
			t.Fatal(v, err)
		}
		if _, _, err := getSeen(t, b, "k000", token); !errors.Is(err, client.ErrNotCaughtUp) {
			t.Errorf("without the cell: %v", err)
		}
		_, c, _ := askingPair(storage.KeyspaceState{}, state(1))
		if v, _, err := getSeen(t, c, "k000", token); v != "v" || err != nil {
			t.Errorf("with the cell: %q, %v", v, err)
		}
		many, _, _ := askingPair(state(100), storage.KeyspaceState{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for _, err = range many.List(ctx, "", &client.ListOptions{Token: &token}) {
		}
		if !errors.Is(err, client.ErrNotCaughtUp) {
			t.Errorf("a list of very many: %v", err)
		}
	})
}

// A consistency token belongs to one generation of one keyspace.
func TestTokenOfAnotherGeneration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		openAs := func(id string) *Keyspace { return Open(id, testEnv(), storage.KeyspaceState{}, time.Now()) }
		token := func(id string) client.Token {
			var token client.Token
			if _, err := openAs(id).Put(t.Context(), "k", nil, &client.PutOptions{Token: &token}); err != nil {
				t.Fatal(err)
			}
			return token
		}
		for _, tt := range []struct {
			name, of, at string
			want         error
		}{
			{"another keyspace", "other", "ks", client.ErrBadRequest},
			{"removed since", "ks", "ks#1", client.ErrNotFound},
			{"recreated, and this node does not know yet", "ks#2", "ks#1", client.ErrNotCaughtUp},
			{"the same again, empty", "ks", "ks", client.ErrNotCaughtUp},
		} {
			if _, _, err := getSeen(t, openAs(tt.at), "k", token(tt.of)); !errors.Is(err, tt.want) {
				t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
			}
		}
		early := openAs("ks")
		early.SetProvisional(true)
		var unsure client.Token
		if _, err := early.Put(t.Context(), "k", []byte("v"), &client.PutOptions{Token: &unsure}); err != nil {
			t.Fatal(err)
		}
		later, err := early.Advance(time.Now(), "ks#1", false)
		if err != nil {
			t.Fatal(err)
		}
		if v, _, err := getSeen(t, later, "k", unsure); v != "v" || err != nil {
			t.Errorf("on the generation that it was advanced to: %q, %v", v, err)
		}
		_, other, _ := askingPair(storage.KeyspaceState{}, storage.KeyspaceState{})
		other.tokens.generation = 1
		if _, _, err := getSeen(t, other, "k", unsure); !errors.Is(err, client.ErrNotCaughtUp) {
			t.Errorf("at a node that has not heard of that: %v", err)
		}
		whole := token("ks")
		for _, bad := range []client.Token{whole[:len(whole)-1], whole + "A", "s.", "x"} {
			if _, _, err := getSeen(t, openAs("ks"), "k", bad); !errors.Is(err, client.ErrBadRequest) {
				t.Errorf("%q: got %v", bad, err)
			}
		}
	})
}

func BenchmarkGetWithToken(b *testing.B) {
	k := Open("ks", testEnv(), manyWriters(), time.Now())
	if _, err := k.Put(b.Context(), "k", []byte("v"), nil); err != nil {
		b.Fatal(err)
	}
	var token client.Token
	b.Run("quiet", func(b *testing.B) {
		for b.Loop() {
			if _, err := k.Get(b.Context(), "k", &client.GetOptions{After: token, Token: &token}); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("after each write", func(b *testing.B) {
		for b.Loop() {
			if _, err := k.Put(b.Context(), "k", []byte("v"), &client.PutOptions{After: token, Token: &token}); err != nil {
				b.Fatal(err)
			}
		}
	})
}
