//go:build linux

package workload

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

// redisSearchTimeout bounds the search for a linearization of one pair of keys.
const redisSearchTimeout = 20 * time.Second

// A redisPair holds the values of the keys that end in "a" and "b". A missing key has
// the value redisNil.
type redisPair [2]string

// execute applies a command to p as Redis would, and returns the reply.
func (p *redisPair) execute(command redisCommand) string {
	words := strings.Fields(string(command))
	value := &p[0]
	if strings.HasSuffix(words[1], "b") {
		value = &p[1]
	}
	old := *value
	switch words[0] {
	case "GET":
		return old
	case "MGET":
		return p[0] + "," + p[1]
	case "SET":
		*value = words[2]
		return "OK"
	case "MSET":
		*p = redisPair{words[2], words[4]}
		return "OK"
	case "SETNX":
		if old != redisNil {
			return "0"
		}
		*value = words[2]
		return "1"
	case "DEL":
		if *value = redisNil; old == redisNil {
			return "0"
		}
		return "1"
	}
	by := int64(1) // the command is INCR or INCRBY
	if len(words) > 2 {
		by, _ = strconv.ParseInt(words[2], 10, 64)
	}
	n, _ := strconv.ParseInt(old, 10, 64) // 0 for a missing key
	*value = strconv.FormatInt(n+by, 10)
	return *value
}

// redisModel takes commands as input, and their replies as output. The output of an
// indeterminate operation is nil. Such an operation never returns, so the search can
// also place it after all others, where it has no effect.
var redisModel = porcupine.Model{
	Init: func() any { return redisPair{redisNil, redisNil} },
	Step: func(state, in, out any) (bool, any) {
		pair := state.(redisPair)
		var replies []string
		for _, command := range in.([]redisCommand) {
			replies = append(replies, pair.execute(command))
		}
		seen := out.([]string)
		return seen == nil || slices.Equal(seen, replies), pair
	},
}

// checkRedisStrong checks that the operations on each pair of keys are linearizable.
func checkRedisStrong(ops []history.Op) (v check.Verdict) {
	pairs, indexes, done := make(map[string][]porcupine.Operation), make(map[string][]int), make(map[string]int)
	for i := range ops {
		o := &ops[i]
		if o.Outcome == history.Failed {
			continue
		}
		var commands []redisCommand
		var replies []string
		if err := o.Decode(&commands, &replies); err != nil {
			v.Inconclusive("%v", err)
			return v
		}
		end := int64(math.MaxInt64)
		if o.Outcome == history.OK {
			end, replies = int64(o.End), append([]string{}, replies...)
			done[o.Name]++
		}
		pairs[o.Key] = append(pairs[o.Key], porcupine.Operation{ClientId: o.Client, Input: commands, Output: replies, Call: int64(o.Begin), Return: end})
		indexes[o.Key] = append(indexes[o.Key], o.Index)
	}
	for _, name := range []string{redisSingle, redisMulti, redisWatch, redisScript} {
		if done[name] == 0 {
			v.Inconclusive("no %s operation succeeded", name)
		}
	}
	for _, pair := range slices.Sorted(maps.Keys(pairs)) {
		switch porcupine.CheckOperationsTimeout(redisModel, pairs[pair], redisSearchTimeout) {
		case porcupine.Illegal:
			v.AddAnomaly("not linearizable", indexes[pair], "no order of the %d operations on the keys %sa and %[2]sb explains their replies", len(pairs[pair]), pair)
		case porcupine.Unknown:
			v.Inconclusive("%s: the search over %d operations timed out after %v", pair, len(pairs[pair]), redisSearchTimeout)
		}
	}
	v.Note("%d pairs of keys", len(pairs))
	return v
}
