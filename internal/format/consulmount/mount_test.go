package consulmount

import "testing"

func TestMoveCommandNamesUnusualStrongKeyspace(t *testing.T) {
	for strong, want := range map[string]string{
		"consul": "meshkv keyspace set config --consul-prefix none",
		"kv":     "meshkv keyspace set config --consul-prefix none --consul-keyspace kv",
	} {
		if got := MoveCommand("config", strong, "none"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
