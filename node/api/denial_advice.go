package api

import (
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/trust"
)

// maxAdvisedPrefix limits the length of the key prefix in the advice for a denial.
const maxAdvisedPrefix = 100

// errMissingScope returns the error for a call that lacks the permission for one of its
// scopes. It advises the narrowest grant that allows the call.
func (s *permissions) errMissingScope(c *client.Call, right trust.Right, keyspace string, keys trust.Keys) error {
	if readsMembers(c) { // see allowsBackup
		return s.errMissing(trust.Read, "*")
	}
	prefix := grantablePrefix(keys)
	if prefix == "" || right == trust.Admin || strings.HasPrefix(keyspace, "_") || client.CheckKeyspaceAddress(keyspace) != nil {
		return s.errMissing(right, keyspace)
	}
	return s.errLacks(right, "this request in keyspace "+keyspace, strings.TrimSuffix(keyspace, "~eventual")+"/"+prefix)
}

// grantablePrefix returns the longest prefix that covers keys, and that an operator can paste
// into a shell safely. The client chooses the keys.
func grantablePrefix(keys trust.Keys) string {
	prefix := keys.From[:min(len(keys.From), maxAdvisedPrefix)]
	if at := strings.IndexFunc(prefix, func(r rune) bool {
		return !('a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune("/._-:@=+", r))
	}); at >= 0 {
		prefix = prefix[:at]
	}
	for prefix != "" && (keys.To == "" || keys.To > client.PrefixEnd(prefix)) {
		prefix = prefix[:len(prefix)-1]
	}
	return prefix
}
