package lua

import (
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
)

// What scripts can use in Redis, and not here. The functions are nil, so that a script can test
// for them, as it does to support older versions of Redis.
var (
	missingGlobals   = strings.Fields("cmsgpack struct os coroutine load loadstring collectgarbage gcinfo")
	missingFunctions = strings.Fields(`set_repl acl_check_cmd decode_array_with_array_mt decode_invalid_numbers decode_max_depth
		encode_invalid_numbers encode_keep_buffer encode_max_depth encode_number_precision encode_sparse_array`)
)

// refuseIfIn calls refuse if name is among missing.
func (s *sandbox) refuseIfIn(missing []string, name string) {
	if slices.Contains(missing, name) {
		s.refuse("scripts in meshkv cannot use '" + name + "'")
	}
}

// refuse stops the script, which cannot catch that. In a lenient run it returns instead, and the
// caller raises an ordinary error.
func (s *sandbox) refuse(reason string) {
	if !s.lenient {
		panic(stop{rediscmd.Refusalf("%s", reason)})
	}
}
