package rediscmd

import (
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
)

// total returns the translator of DEL or EXISTS, which apply op to each key and reply
// with the number of keys that existed.
func total(op program.Op) translator {
	return func(_ string, args [][]byte) (Plan, error) {
		return Plan{Steps: perKey(op, args), Reply: func(results []program.Result, _ int64) Value {
			var n int64
			for i := range results {
				n += results[i].N
			}
			return integer(n)
		}}, nil
	}
}

func typeOf(name string, args [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpCount, Key: string(args[0])}, func(r *program.Result) Value {
		if r.N == 0 {
			return status("none")
		}
		return status("string")
	})
}

func keys(name string, args [][]byte) (Plan, error) {
	pattern := string(args[0])
	prefix, _ := Literal(pattern)
	return single(name, program.Step{Op: program.OpGet, Key: prefix, End: client.PrefixEnd(prefix), NoValues: true}, func(r *program.Result) Value {
		v := Value{Kind: Array}
		for i := range r.Entries {
			if key := r.Entries[i].Key; Match(pattern, key) {
				v.Items = append(v.Items, bulk([]byte(key)))
			}
		}
		return v
	})
}

func dbsize(name string, _ [][]byte) (Plan, error) {
	return single(name, program.Step{Op: program.OpCount, End: client.PrefixEnd("")}, replyNumber)
}

func flushdb(name string, args [][]byte) (Plan, error) {
	if err := CheckFlushMode(args); err != nil {
		return Plan{}, err
	}
	return single(name, program.Step{Op: program.OpDelete, End: client.PrefixEnd("")}, replyOK)
}
