package api

import (
	"context"
	"iter"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/client"
)

// A firstList is a list at a node of the first version, which does not say of what revision it is.
type firstList struct {
	client.Keyspace
	asked *[]uint64 // the revision of each page
}

func (k firstList) List(_ context.Context, _ string, o *client.ListOptions) iter.Seq2[client.Entry, error] {
	*k.asked = append(*k.asked, o.Revision)
	return func(yield func(client.Entry, error) bool) {
		for _, key := range []string{"a", "b"} {
			if key > o.After && !yield(client.Entry{Key: key, Value: make([]byte, 256<<10)}, nil) {
				return
			}
		}
	}
}

type firstLister struct {
	*cluster
	list firstList
}

func (b firstLister) Lookup(string) (client.Keyspace, error) { return b.list, nil }

// All pages of a list are of the revision that was asked for, whatever the node that has them says.
func TestPagesKeepTheirRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked []uint64
		_, addr := start(t, firstLister{newCluster(t, 5), firstList{asked: &asked}}, Options{})
		if resp, body := exchange(t, addr, "GET", "/v1/keys/k?revision=7", ""); resp.StatusCode != 200 {
			t.Fatalf("got %d %s", resp.StatusCode, body)
		}
		if len(asked) < 2 || slices.ContainsFunc(asked, func(r uint64) bool { return r != 7 }) {
			t.Errorf("pages of the revisions %v, want 7 for each", asked)
		}
	})
}
