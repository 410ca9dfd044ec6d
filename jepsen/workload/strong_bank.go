//go:build linux

package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	accounts       = 8
	initialBalance = 100 // initial balance of each account
)

// A transfer moves money between accounts.
type transfer struct {
	From   string `json:"from"`
	To     string `json:"to"`
	Amount int    `json:"amount"`
}

// bank returns Jepsen's bank workload: transactions move money between accounts, and
// every read of all accounts must find the same total.
func bank() Workload {
	return Workload{
		Name:   "bank",
		About:  "a read of several keys sees all of a transaction or none of it, at current and past revisions",
		Strong: true,
		Run: func(ctx context.Context, s *Site) error {
			open := &client.Txn{Compares: []client.Compare{{Key: bankAccount(0), Target: client.TargetVersion, Relation: client.Equal, Number: 0}}}
			for i := range accounts {
				open.Then = append(open.Then, client.TxnOp{Put: &client.TxnPut{Key: bankAccount(i), Value: []byte(strconv.Itoa(initialBalance))}})
			}
			if err := s.retry(ctx, "create the accounts", func(ctx context.Context, ks client.Strong) error {
				_, err := ks.Txn(ctx, open)
				return err
			}); err != nil {
				return err
			}
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				if rng.IntN(2) == 0 {
					s.balances(ctx, id, at, rng.IntN(3))
					return
				}
				pair := rng.Perm(accounts)
				t := transfer{bankAccount(pair[0]), bankAccount(pair[1]), 1 + rng.IntN(initialBalance/4)}
				s.recordStrong(ctx, id, at, "transfer", "", t, func(ks client.Strong) (any, error) { return nil, t.execute(ctx, ks) })
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			ctx, cancel := context.WithTimeout(ctx, finishTimeout)
			defer cancel()
			for _, n := range s.Nodes {
				s.balances(ctx, -1, n, 0)
			}
			return nil
		},
		Check: checkBank,
	}
}

func bankAccount(i int) string { return fmt.Sprintf("account/%d", i) }

// execute moves the money if the balance is sufficient and neither account has changed
// since it was read.
func (t transfer) execute(ctx context.Context, ks client.Strong) error {
	var now [2]int
	move := &client.Txn{}
	for i, key := range []string{t.From, t.To} {
		e, err := ks.Get(ctx, key, nil)
		if err == nil {
			now[i], err = strconv.Atoi(string(e.Value))
		}
		if err != nil {
			return noEffect{err}
		}
		move.Compares = append(move.Compares, client.Compare{Key: key, Target: client.TargetMod, Relation: client.Equal, Number: e.Version.Seq})
	}
	if now[0] < t.Amount {
		return noEffect{fmt.Errorf("%s has only %d", t.From, now[0])}
	}
	for key, balance := range map[string]int{t.From: now[0] - t.Amount, t.To: now[1] + t.Amount} {
		move.Then = append(move.Then, client.TxnOp{Put: &client.TxnPut{Key: key, Value: []byte(strconv.Itoa(balance))}})
	}
	r, err := ks.Txn(ctx, move)
	if err == nil && !r.Succeeded {
		return client.ErrConflict
	}
	return err
}

// balances reads all accounts. If how is 0 it uses a transaction, if 1 a list, and if 2
// a read at a past revision.
func (s *Site) balances(ctx context.Context, id int, at Node, how int) {
	name := [...]string{"balances", "balances by list", "balances of the past"}[how]
	s.recordStrong(ctx, id, at, name, "", nil, func(ks client.Strong) (any, error) {
		all := map[string]int{}
		add := func(key string, value []byte) (err error) {
			all[key], err = strconv.Atoi(string(value))
			return err
		}
		if how == 1 {
			for e, err := range ks.List(ctx, "account/", nil) {
				if err == nil {
					err = add(e.Key, e.Value)
				}
				if err != nil {
					return nil, noEffect{err}
				}
			}
			return all, nil
		}
		read := prefixRange("account/")
		r, err := ks.Txn(ctx, &client.Txn{Then: []client.TxnOp{{Get: read}}})
		if err == nil && how == 2 {
			var opened uint64
			for _, e := range r.Results[0].Entries {
				opened = max(opened, e.Create)
			}
			read.Revision = max(opened, r.Revision-min(r.Revision, 20))
			r, err = ks.Txn(ctx, &client.Txn{Then: []client.TxnOp{{Get: read}}})
		}
		if err != nil {
			return nil, noEffect{err}
		}
		for _, e := range r.Results[0].Entries {
			if err := add(e.Key, e.Value); err != nil {
				return nil, err
			}
		}
		return all, nil
	})
}

// checkBank checks that every read finds all accounts, no negative balance, and the
// initial total.
func checkBank(ops []history.Op) (v check.Verdict) {
	moved, reads := 0, 0
	for i := range ops {
		o := &ops[i]
		if o.Outcome != history.OK {
			continue
		}
		if o.Name == "transfer" {
			moved++
			continue
		}
		var all map[string]int
		if err := o.Decode(nil, &all); err != nil {
			v.Inconclusive("%v", err)
			return v
		}
		reads++
		sum, least := 0, initialBalance
		for _, balance := range all {
			sum, least = sum+balance, min(least, balance)
		}
		if len(all) != accounts || sum != accounts*initialBalance || least < 0 {
			v.AddAnomaly("torn read", []int{i}, "%s at %s: %v adds up to %d, want %d", o.Name, o.Node, all, sum, accounts*initialBalance)
		}
	}
	if moved == 0 || reads == 0 {
		v.Inconclusive("too few operations: %d transfers, %d reads", moved, reads)
	}
	v.Note("%d transfers, %d reads of all accounts", moved, reads)
	return v
}
