//go:build linux

package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	listLength = 64 // average number of elements per list
	openLists  = 6  // number of lists that are appended to at a time
)

// appends returns Elle's list-append workload, which checks that transactions are
// strictly serializable.
//
// Each element is a key under its list's prefix, so an append needs no read and a range
// read returns the list. Some transactions are optimistic: they read first, and then
// write only if nothing that they read has changed. These exercise conditions on
// ranges.
func appends() Workload {
	var appended atomic.Int64 // counts the appends of all clients, and supplies unique elements
	return Workload{
		Name:   "append",
		About:  "transactions over several keys are strictly serializable",
		Strong: true,
		Run: func(ctx context.Context, s *Site) error {
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				steps := make([]check.Step, 1+rng.IntN(4))
				for i := range steps {
					steps[i].List = fmt.Sprintf("l/%d", appended.Load()/listLength+rng.Int64N(openLists))
					if rng.IntN(2) == 0 {
						steps[i].Append = int(appended.Add(1))
					}
				}
				s.recordStrong(ctx, id, at, "txn", "", steps, func(ks client.Strong) (any, error) {
					if rng.IntN(3) == 0 {
						return optimistic(ctx, ks, steps)
					}
					return transact(ctx, ks, steps)
				})
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			for i := range appended.Load()/listLength + openLists {
				ctx, cancel := context.WithTimeout(ctx, finishTimeout)
				steps := []check.Step{{List: fmt.Sprintf("l/%d", i)}}
				at := s.Nodes[int(i)%len(s.Nodes)]
				outcome := s.recordStrong(ctx, -1, at, "txn", "", steps, func(ks client.Strong) (any, error) {
					return transact(ctx, ks, steps)
				})
				cancel()
				if outcome != history.OK {
					return fmt.Errorf("final read of %s at %s failed", steps[0].List, at.String())
				}
			}
			return nil
		},
		Check: check.Appends,
	}
}

// transact executes steps as a single transaction.
func transact(ctx context.Context, ks client.Strong, steps []check.Step) (any, error) {
	r, err := ks.Txn(ctx, &client.Txn{Then: txnOps(steps)})
	if err != nil {
		return nil, err
	}
	return txnReads(steps, r)
}

// txnOps converts steps to transaction operations.
func txnOps(steps []check.Step) (ops []client.TxnOp) {
	for _, s := range steps {
		if s.Append == 0 {
			ops = append(ops, client.TxnOp{Get: prefixRange(s.List + "/")})
		} else {
			ops = append(ops, client.TxnOp{Put: &client.TxnPut{Key: fmt.Sprintf("%s/%012d", s.List, s.Append)}})
		}
	}
	return ops
}

// txnReads returns the list that each step read, or nil for an append.
func txnReads(steps []check.Step, r client.TxnResult) (all [][]int, err error) {
	for i, s := range steps {
		if s.Append != 0 {
			all = append(all, nil)
			continue
		}
		read := []int{}
		for _, e := range byCreation(r.Results[i].Entries) {
			element, err := strconv.Atoi(e.Key[strings.LastIndexByte(e.Key, '/')+1:])
			if err != nil {
				return nil, err
			}
			read = append(read, element)
		}
		all = append(all, read)
	}
	return all, nil
}

// optimistic reads all lists that steps use, and then performs the appends in a second
// transaction if none of the lists has changed. Otherwise it returns
// client.ErrConflict.
func optimistic(ctx context.Context, ks client.Strong, steps []check.Step) (any, error) {
	first := &client.Txn{}
	for _, s := range steps {
		first.Then = append(first.Then, client.TxnOp{Get: prefixRange(s.List + "/")})
	}
	seen, err := ks.Txn(ctx, first)
	if err != nil {
		return nil, noEffect{err}
	}
	txn := &client.Txn{}
	for i, s := range steps {
		span := prefixRange(s.List + "/")
		txn.Compares = append(txn.Compares, client.Compare{Key: span.Key, End: span.End, Target: client.TargetMod, Relation: client.Less, Number: seen.Revision + 1})
		if s.Append != 0 {
			txn.Then = append(txn.Then, txnOps(steps[i:i+1])...)
		}
	}
	r, err := ks.Txn(ctx, txn)
	switch {
	case err != nil:
		return nil, err
	case !r.Succeeded:
		return nil, client.ErrConflict
	}
	return optimisticReads(steps, seen)
}

// optimisticReads returns the list that each step of an optimistic transaction read:
// the list from the first transaction, followed by the appends of earlier steps.
func optimisticReads(steps []check.Step, seen client.TxnResult) (any, error) {
	plain := make([]check.Step, len(steps)) // the first transaction only read
	for i, s := range steps {
		plain[i].List = s.List
	}
	all, err := txnReads(plain, seen)
	if err != nil {
		return nil, err
	}
	for i, s := range steps {
		if s.Append != 0 {
			all[i] = nil
			continue
		}
		for _, own := range steps[:i] {
			if own.Append != 0 && own.List == s.List {
				all[i] = append(all[i], own.Append)
			}
		}
	}
	return all, nil
}
