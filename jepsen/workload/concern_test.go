//go:build linux

package workload

import (
	"testing"

	"github.com/meshkv/meshkv/client"
)

func TestSurvivesFaults(t *testing.T) {
	memory := func(acks client.AckPolicy) client.PutOptions { return client.PutOptions{Acks: acks} }
	disk := func(acks client.AckPolicy) client.PutOptions { return client.PutOptions{Acks: acks, Durable: true} }
	for _, tt := range []struct {
		name   string
		asked  client.PutOptions
		faults []string
		lost   bool // the faults destroy disks
		want   bool
	}{
		{"local disk, kill", disk(client.AcksLocal), []string{"kill"}, false, true},
		{"local disk, wipe", disk(client.AcksLocal), []string{"wipe"}, true, false},
		{"two of five disks", disk(2), []string{"wipe"}, true, false},
		{"three of five disks", disk(3), []string{"wipe", "kill-all"}, true, true},
		{"a quorum of disks", disk(client.AcksQuorum), []string{"wipe", "kill-all"}, true, true},
		{"local memory, partition", memory(client.AcksLocal), []string{"cut"}, false, false},
		{"quorum in memory, minority wiped", memory(client.AcksQuorum), []string{"wipe", "cut"}, true, true},
		{"all in memory, all killed", memory(client.AcksAll), []string{"wipe", "kill-all"}, true, false},
		{"quorum in memory, unknown fault", memory(client.AcksQuorum), []string{"flood"}, false, false},
	} {
		s := &Site{Nodes: make([]Node, 5), Faults: tt.faults}
		if tt.lost {
			s.Acks = client.AcksQuorum
		}
		if got := s.survivesFaults(&tt.asked); got != tt.want {
			t.Errorf("%s: survivesFaults = %v, want %v", tt.name, got, tt.want)
		}
	}
}
