//go:build linux

package workload

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	// ReplicasPutOp names the operation with which the replicas workload puts a unique key.
	ReplicasPutOp = "put-own"
	// contentsOp names the operation that reads a replica's contents at a revision.
	contentsOp = "contents"
	// extraRevisions is the number of writes made after the revision at which replicas
	// are compared. Divergent replicas may number revisions differently, and each of
	// them must reach that revision.
	extraRevisions = 20
)

// A clientSummary summarizes the keys of one client in one replica.
type clientSummary struct {
	Keys   int    `json:"keys"`
	Digest string `json:"digest"` // hash of the keys, values and versions
}

// replicas returns a workload that checks that all replicas have the same contents at
// the same revision. Every write uses a new key, so that no later write can hide a
// divergence. Use it with the reunion fault.
func replicas() Workload {
	return Workload{
		Name:   "replicas",
		About:  "at the same revision all replicas have the same contents, including every acknowledged write",
		Strong: true,
		Run: func(ctx context.Context, s *Site) error {
			puts := make([]int, s.Clients*len(s.Nodes))
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, _ *rand.Rand) {
				puts[id]++
				own := fmt.Sprintf("replicas/%d/", id)
				s.recordStrong(ctx, id, at, ReplicasPutOp, own, nil, func(ks client.Strong) (any, error) {
					_, err := ks.Put(ctx, fmt.Sprint(own, puts[id]), []byte(at.String()), nil)
					return nil, err
				})
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			var at client.Version
			for i := range 1 + extraRevisions {
				if err := s.retry(ctx, "accept a final write", func(ctx context.Context, ks client.Strong) error {
					v, err := ks.Put(ctx, "end", nil, nil)
					if i == 0 && err == nil {
						at = v
					}
					return err
				}); err != nil {
					return err
				}
			}
			s.EachNode(ctx, func(ctx context.Context, n Node) { s.readContents(ctx, n, at.Seq) })
			return nil
		},
		Check: checkReplicas,
	}
}

// readContents records the contents of a node's local replica at a revision, once the
// replica has reached it.
func (s *Site) readContents(ctx context.Context, n Node, revision uint64) {
	ctx, cancel := context.WithTimeout(ctx, 2*finishTimeout)
	defer cancel()
	s.recordStrong(ctx, finalClient, n, contentsOp, fmt.Sprint(revision), nil, func(client.Strong) (any, error) {
		var summaries map[string]clientSummary
		err := s.Await(ctx, []Node{n}, finishTimeout, "reach the revision", func(Node) (bool, error) {
			ks, err := s.Strong(ctx, n)
			if err == nil {
				summaries, err = summarizeReplica(ctx, ks, revision)
			}
			return err == nil, err
		})
		if err != nil {
			return nil, noEffect{err}
		}
		return summaries, nil
	})
}

// summarizeReplica reads the local replica at a revision, and returns a summary for
// each client's key prefix.
func summarizeReplica(ctx context.Context, ks client.Strong, revision uint64) (map[string]clientSummary, error) {
	summaries := make(map[string]clientSummary)
	sum, of := sha256.New(), ""
	for e, err := range ks.List(ctx, "replicas/", &client.ListOptions{Local: true, Revision: revision}) {
		if err != nil {
			return nil, err
		}
		if own := e.Key[:strings.LastIndexByte(e.Key, '/')+1]; own != of {
			of = own
			sum.Reset()
		}
		fmt.Fprintf(sum, "%q %q %d\n", e.Key, e.Value, e.Version.Seq)
		summaries[of] = clientSummary{summaries[of].Keys + 1, hex.EncodeToString(sum.Sum(nil)[:8])}
	}
	return summaries, nil
}

// checkReplicas compares the final contents of the replicas with each other and with
// the acknowledged writes.
func checkReplicas(ops []history.Op) (v check.Verdict) {
	type puts struct{ known, maybe int }
	written := make(map[string]puts)
	var first map[string]clientSummary
	var reference history.Op
	compared := 0
	for _, o := range ops { // the contentsOp operations follow all puts
		switch {
		case o.Name == ReplicasPutOp && o.Outcome != history.Failed:
			w := written[o.Key]
			w.maybe++
			if o.Outcome == history.OK {
				w.known++
			}
			written[o.Key] = w
		case o.Name == contentsOp && o.Outcome != history.OK:
			v.Inconclusive("reading %s at revision %s failed: %s", o.Node, o.Key, o.Error)
		case o.Name == contentsOp:
			summaries := make(map[string]clientSummary)
			if err := o.Decode(nil, &summaries); err != nil {
				v.Inconclusive("%v", err)
				return v
			}
			if first == nil {
				first, reference = summaries, o
			}
			compared++
			for own, w := range written {
				has := summaries[own]
				if has != first[own] {
					v.AddAnomaly("divergence", []int{reference.Index, o.Index}, "at revision %s, %s has %+v under %s, but %s has %+v", o.Key, reference.Node, first[own], own, o.Node, has)
				}
				if has.Keys < w.known {
					v.AddAnomaly("lost", []int{o.Index}, "%s has %d keys under %s, but %d were acknowledged", o.Node, has.Keys, own, w.known)
				}
				if has.Keys > w.maybe {
					v.AddAnomaly("invented", []int{o.Index}, "%s has %d keys under %s, but at most %d were written", o.Node, has.Keys, own, w.maybe)
				}
			}
		}
	}
	if compared < 2 || len(written) == 0 {
		v.Inconclusive("too few operations: %d replicas compared, with the keys of %d clients", compared, len(written))
	}
	v.Note("%d replicas compared", compared)
	return v
}
