//go:build linux

package workload

import (
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/jepsen/history"
)

func TestRedisStrongChecker(t *testing.T) {
	// op builds an operation from its commands and replies, each separated by semicolons.
	op := func(name string, begin, end int, commands, replies string) history.Op {
		return okOp("n1", name, "", begin, end, strings.Split(commands, ";"), strings.Split(replies, ";"))
	}
	start := []history.Op{
		op(redisSingle, 0, 1, "SETNX a 1", "1"),
		op(redisMulti, 2, 3, "INCRBY a 4;GET b", "5;nil"),
		op(redisWatch, 4, 5, "MGET a b;DEL a", "5,nil;1"),
		op(redisScript, 6, 7, "MSET a 1 b 1;GET b", "OK;1"),
	}
	after := func(ops ...history.Op) []history.Op { return slices.Concat(start, ops) }
	incr := op(redisSingle, 10, 20, "INCR a", "2")
	illegal := []string{"not linearizable"}
	runCheckerCases(t, checkRedisStrong, []checkerCase{
		{"sequential", after(), nil},
		{"no script", start[:3], []string{undecided}},
		{"concurrent increments", after(op(redisSingle, 10, 20, "INCR a", "3"), incr), nil},
		{"lost increment", after(incr, incr), illegal},
		{"stale read", after(incr, op(redisSingle, 21, 22, "GET a", "1")), illegal},
		{"torn read", after(op(redisSingle, 10, 20, "MSET a 2 b 2", "OK"), op(redisSingle, 10, 20, "MGET a b", "2,1")), illegal},
		{"write inside a block", after(incr, op(redisMulti, 10, 20, "GET a;GET a", "1;2")), illegal},
		{"write inside a script", after(incr, op(redisScript, 10, 20, "GET a;INCR a", "1;3")), illegal},
		{"missed by WATCH", after(incr, op(redisWatch, 10, 20, "MGET a b;SET a 9", "1,1;OK")), illegal},
		{"indeterminate, applied late", after(withOutcome(history.Unknown, incr), op(redisSingle, 30, 31, "GET a", "1"), op(redisSingle, 32, 33, "GET a", "2")), nil},
		{"indeterminate, applied twice", after(withOutcome(history.Unknown, incr), op(redisSingle, 30, 31, "GET a", "3")), illegal},
		{"failed, but applied", after(withOutcome(history.Failed, incr), op(redisSingle, 30, 31, "GET a", "2")), illegal},
	})
}

func TestRedisConflictChecker(t *testing.T) {
	var cases []checkerCase
	for _, c := range conflicts {
		key := c.name + "/0/1"
		setup, write := okOp("n1", conflictSetup, key, 0, 1, nil, nil), okOp("n1", conflictWrite, key, 2, 3, nil, nil)
		right, wrong := okOp("n1", conflictRead, key, 4, 5, nil, c.want), okOp("n2", conflictRead, key, 4, 5, nil, "12")
		cases = append(cases,
			checkerCase{c.name + " right", []history.Op{setup, write, right}, nil},
			checkerCase{c.name + " wrong at one node", []history.Op{setup, write, right, wrong}, []string{c.name}},
			checkerCase{c.name + " indeterminate", []history.Op{setup, withOutcome(history.Unknown, write), wrong}, []string{undecided}},
			checkerCase{c.name + " not read", []history.Op{setup, write, right, withOutcome(history.Failed, right)}, []string{undecided}},
		)
	}
	runCheckerCases(t, checkConflicts, append(cases, checkerCase{"empty", nil, []string{undecided}}))
}
