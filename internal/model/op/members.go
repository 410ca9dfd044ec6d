package op

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"time"
)

// MembersWait is how long a blocking query of client.OpMembers waits for a change.
//
// Such a query has the [MembersDigest] of the client's list in Call.Key. The node replies when its
// list has another digest, or with no members after MembersWait. A node of version 0.4 or earlier
// ignores the key, and replies at once.
const MembersWait = 2 * time.Second

// A MemberState holds the fields of a client.Member whose change ends a blocking query.
type MemberState struct {
	Name, Addr, APIAddr, Zone, Inc, Status string
	Roles                                  []string
	Meta                                   map[string]string
	Self, Stopped                          bool
	Participation                          string
}

// MembersDigest hashes a list of members. The type parameter stands for client.Member, which this
// package cannot import.
func MembersDigest[M any](members []M, state func(*M) MemberState) string {
	h := sha256.New()
	for i := range members {
		m := state(&members[i])
		// fmt sorts the keys of a map.
		fmt.Fprintf(h, "%q %q %q %t %t\n", []string{m.Name, m.Addr, m.APIAddr, m.Zone, m.Inc, m.Status}, m.Roles, m.Meta, m.Self, m.Stopped)
		fmt.Fprint(h, m.Participation)
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}
