package client

import (
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/model/op"
)

// The row of a constant such as CallLockInfo is the one with the name "lock info".
func TestEveryStrongKindHasARow(t *testing.T) {
	rows := make(map[string]strongRow)
	for _, r := range strongKinds {
		if r != (strongRow{}) {
			rows["call"+strings.ReplaceAll(r.Name, " ", "")] = r
		}
	}
	declared := declaredConstants(t, "StrongCallKind")
	if len(rows) != len(declared) {
		t.Errorf("the table has %d rows for %d constants", len(rows), len(declared))
	}
	for _, spec := range declared {
		name := spec.Names[0].Name
		switch r := rows[strings.ToLower(name)]; {
		case r.Effect == 0 || r.Scope == 0 || r.Retry == 0:
			t.Errorf("%s has no complete row in the table of strong calls: %+v", name, r)
		case r.Effect == op.Varies && r.Scope != op.StrongTxn && r.Scope != op.StrongProgram:
			t.Errorf("%s: only the effect of a transaction or a program can vary", name)
		case r.Effect == op.Read && r.Retry != op.Idempotent:
			t.Errorf("%s: a read is idempotent", name)
		case r.Flags&op.RouterRetries != 0 && r.Retry != op.Deduplicated:
			t.Errorf("%s: the router retries a write under a request ID, so it must be deduplicated", name)
		}
	}
}
