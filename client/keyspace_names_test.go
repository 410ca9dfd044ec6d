package client_test

import (
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/trust"
)

// Grants accept the same keyspace names as package client. The rule is duplicated
// because trust does not import client.
func TestGrantsAcceptTheSameKeyspaceNames(t *testing.T) {
	names := rapid.OneOf(rapid.StringMatching(`[a-c9._-]{0,3}`), rapid.StringMatching(`[a-z0-9]{62,64}`), rapid.StringN(0, 2, 4))
	rapid.Check(t, func(t *rapid.T) {
		name := names.Draw(t, "name")
		if strings.ContainsAny(name, "/*") { // these characters have a special meaning in a grant
			return
		}
		_, err := trust.ParseGrant(trust.Read, name)
		if want := client.CheckKeyspaceName(name); (err == nil) != (want == nil) {
			t.Fatalf("%q: got %v, want %v", name, err, want)
		}
	})
	web, err := trust.ParseGrant(trust.Read, "web")
	if err != nil || !web.Allows(trust.Read, "web"+client.EventualSuffix, trust.Whole) {
		t.Errorf("%v does not reach the eventual data of that name (%v)", web, err)
	}
}
