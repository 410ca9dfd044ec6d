//go:build !meshkv_lean && !meshkv_nometrics

package status

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/trust/vault"
)

// newSecurityCollector exports the traffic that a secured node has rejected, and the time
// until its certificates expire.
func newSecurityCollector(m *mesh.Mesh, v *vault.Vault) prometheus.Collector {
	streams := describe("streams_distrusted_total", "Peer connections that a secured node closed because the peer failed to authenticate or is no longer trusted.", "reason")
	packets := describe("packets_distrusted_total", "Packets dropped because they were replayed or not encrypted by a node of this cluster.", "reason")
	expires := describe("certificate_expires_seconds", "Time until the node's certificate or the CA's certificate expires. Secured nodes only. Alert below 30 days.", "kind")
	return prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		s := m.Stats()
		count := func(d *prometheus.Desc, reason string, n int64) {
			ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), reason)
		}
		count(streams, "plain", s.StreamsPlain)
		count(streams, "foreign", s.StreamsDistrusted.Foreign)
		count(streams, "expired", s.StreamsDistrusted.Expired)
		count(streams, "revoked", s.StreamsDistrusted.Revoked+s.StreamsEnded)
		count(streams, "other", s.StreamsDistrusted.Other)
		count(packets, "plain", s.PacketsPlain)
		count(packets, "key", s.PacketsOtherKey)
		count(packets, "repeated", s.PacketsAgain)
		count(packets, "forged", s.PacketsForged)
		own, now := v.Identity(), v.Now()
		for kind, expiry := range map[string]time.Time{"node": own.Expires, "authority": own.Authority().NotAfter} {
			ch <- prometheus.MustNewConstMetric(expires, prometheus.GaugeValue, expiry.Sub(now).Seconds(), kind)
		}
	})
}
