package notes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/trust"
)

// LooksLikeCommand reports whether a client's name is one that users try as a subcommand of
// "meshkv token".
func LooksLikeCommand(name string) bool {
	return slices.Contains(strings.Fields("create add new issue generate ls list show get info rotate renew delete del remove revoke"), name)
}

// Access returns the notes for a change to a client. before is the zero Access if the client is new.
func Access(before, after client.Access, change client.AccessChange, now time.Time) (notes []string) {
	name := after.Name
	switch {
	case before.Name == "" && LooksLikeCommand(name):
		notes = append(notes, fmt.Sprintf("created a client named %q, which is not a subcommand; 'meshkv token rm %[1]s' removes it", name))
	case change.Undo:
		notes = append(notes, withdrawn(after))
	case after.Token != "" && before.Tokens > 0:
		notes = append(notes, Replaced(before, now))
	case change.Secret != "" && before.Tokens > 0 && (after.Tokens > before.Tokens || after.ReplacedExpires.After(before.ReplacedExpires)):
		notes = append(notes, Replaced(before, now))
	case change.Secret != "" && before.Tokens > 0 && !after.Expires.IsZero() && after.Expires.Equal(before.Expires):
		notes = append(notes, fmt.Sprintf("the expiry is unchanged, because repeating a secret never postpones it; to extend it, supply a new secret, or first run 'meshkv token rm %s'", name))
	}
	for _, grant := range slices.Concat(change.Read, change.Write, change.Admin) {
		if _, prefix, _ := strings.Cut(grant, "/"); strings.HasSuffix(prefix, "*") {
			all := strings.TrimRight(grant, "*")
			notes = append(notes, fmt.Sprintf("warning: %q covers only keys that start with a literal %q, because a key prefix has no wildcards; for all keys under it, grant %q", grant, prefix, all))
		}
	}
	without := func(old, kept []string) []string {
		return slices.DeleteFunc(slices.Clone(old), func(grant string) bool { return slices.Contains(kept, grant) })
	}
	lost := client.Access{Read: without(before.Read, after.Read), Write: without(before.Write, after.Write), Admin: without(before.Admin, after.Admin)}
	if len(lost.Read)+len(lost.Write)+len(lost.Admin) > 0 {
		notes = append(notes, fmt.Sprintf("--only removed these permissions of %s: %s", name, Permissions(lost)))
	}
	return notes
}

// withdrawn is the note for a client whose newest token was withdrawn.
func withdrawn(after client.Access) string {
	expiry := "does not expire"
	if !after.Expires.IsZero() {
		expiry = "expires at " + display.Timestamp(after.Expires)
	}
	note := fmt.Sprintf("the newest access token of %s is no longer valid, and the one before it %s", after.Name, expiry)
	if !after.ReplacedExpires.IsZero() {
		note += "; an even older token still stops working at " + display.Timestamp(after.ReplacedExpires) + ", so repeat --undo if the applications use that one"
	}
	return note
}

// Replaced is the note for a new access token or certificate of a client that already had one.
func Replaced(before client.Access, now time.Time) string {
	ends, undo := now.Add(trust.ReplacementGrace), "meshkv token "+before.Name+" --undo"
	if before.Expires.After(now) { // if the newest token has expired, an older one is being replaced
		undo += fmt.Sprintf(" --valid %v", max(before.Expires.Sub(now).Truncate(time.Second), time.Second))
		if before.Expires.Before(ends) {
			ends = before.Expires
		}
	}
	return fmt.Sprintf("issued a new access token for %s. Its previous token stops working at %s. To keep the previous token and withdraw the new one, run before then: %s",
		before.Name, display.Timestamp(ends.Truncate(time.Second)), undo)
}

// Permissions lists a client's permissions in words, such as "read net, write net/a".
func Permissions(c client.Access) string {
	var all []string
	for _, p := range []struct {
		verb string
		on   []string
	}{{"read", c.Read}, {"write", c.Write}, {"administer", c.Admin}} {
		if len(p.on) > 0 {
			all = append(all, p.verb+" "+display.Printable(strings.Join(p.on, " ")))
		}
	}
	return cmp.Or(strings.Join(all, ", "), "do nothing")
}
