package client_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/token"
)

// seenToken returns a token for every second write of one incarnation. It is so large
// that two of them cannot be joined.
func seenToken(t *testing.T, inc crdt.Inc) client.Token {
	t.Helper()
	seen := token.Part{Kind: token.Seen}
	for i := range uint64(100) {
		seen.Dots = append(seen.Dots, crdt.Span{Inc: inc, Lo: 2*i + 1, Hi: 2*i + 1})
	}
	text, err := (&token.Token{Keyspace: token.KeyspaceHash("k"), Parts: []token.Part{seen}}).Text()
	if err != nil {
		t.Fatal(err)
	}
	return client.Token(text)
}

// reconcilingKeyspace simulates a keyspace during anti-entropy. Each read takes a
// second and returns the large token of its key. A read that waits for a token returns
// the small token of the write that completed the reconciliation.
type reconcilingKeyspace struct {
	client.Keyspace
	tokens map[string]client.Token
	reads  atomic.Int64
}

func (g *reconcilingKeyspace) Name() string { return "k" }

func (g *reconcilingKeyspace) Get(_ context.Context, key string, o *client.GetOptions) (client.Entry, error) {
	g.reads.Add(1)
	time.Sleep(time.Second)
	if *o.Token = g.tokens[key]; o.After != "" {
		*o.Token = g.tokens[""]
	}
	return client.Entry{Key: key}, nil
}

// If the tokens of two concurrent reads are too large to join, the session repeats one
// read after the other.
func TestSessionRetriesReadWhenTokensAreTooLarge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := client.NewSession()
		end := client.Version{Inc: 9, Seq: 9}.Token()
		g := &reconcilingKeyspace{tokens: map[string]client.Token{"a": seenToken(t, 1<<50), "b": seenToken(t, 1<<51), "": end}}
		ks := s.Keyspace(g)
		done := make(chan error)
		for _, key := range []string{"a", "b"} {
			go func() {
				_, err := ks.Get(t.Context(), key, nil)
				done <- err
			}()
			time.Sleep(time.Millisecond)
		}
		for range 2 {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		if got := s.Token("k"); got != end || g.reads.Load() != 3 {
			t.Errorf("token %q after %d reads", got, g.reads.Load())
		}
	})
}

// A failed Follow leaves the session unchanged.
func TestSessionFollows(t *testing.T) {
	s := client.NewSession()
	if err := s.Follow("other", seenToken(t, 1)); !errors.Is(err, client.ErrBadRequest) || s.Token("other") != "" {
		t.Errorf("the token of another keyspace: %v", err)
	}
	first := seenToken(t, 1<<50)
	if err := s.Follow("k", first); err != nil {
		t.Fatal(err)
	}
	if err := s.Follow("k~eventual", first); err != nil {
		t.Error(err)
	}
	if err := s.Follow("k", seenToken(t, 1<<51)); !errors.Is(err, client.ErrTooLarge) {
		t.Errorf("oversized token: %v", err)
	}
	if err := s.Follow("k", first); err != nil || s.Token("k") != first {
		t.Errorf("afterwards: %v", err)
	}
}
