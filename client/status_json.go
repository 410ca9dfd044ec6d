package client

import "time"

// MarshalJSON encodes s in the format of the HTTP API.
func (s Status) MarshalJSON() ([]byte, error) {
	return marshalPlain(struct {
		Name      string               `json:"name"`
		Inc       string               `json:"inc"`
		Version   string               `json:"version"`
		MeshAddr  string               `json:"mesh_addr"`
		MeshName  string               `json:"mesh_name,omitempty"`
		APIAddr   string               `json:"api_addr"`
		Uptime    float64              `json:"uptime_seconds"`
		Ready     bool                 `json:"ready"`
		NotReady  []string             `json:"not_ready"`
		Members   map[MemberStatus]int `json:"members"`
		Links     []LinkStatus         `json:"links"`
		Keyspaces []KeyspaceStatus     `json:"keyspaces"`
		Strong    []StrongStatus       `json:"strong"`
		Storage   StorageStatus        `json:"storage"`
		Clock     ClockStatus          `json:"clock"`
		Drops     map[string]uint64    `json:"drops"`
		Warnings  []string             `json:"warnings"`
		Problems  []Problem            `json:"problems"`
		ClusterID string               `json:"cluster_id"`
		Cluster   string               `json:"cluster_name,omitempty"`
		NodeID    string               `json:"node_id"`
		Seeds     []SeedStatus         `json:"seeds"`
		Speaks    string               `json:"speaks"`
		Older     []string             `json:"older"`
		Tolerance *int                 `json:"failure_tolerance"`
		Safe      bool                 `json:"safe_to_stop"`
		Health    *Health              `json:"health,omitempty"`
		Diagnosis *Diagnosis           `json:"diagnosis,omitempty"`
	}{
		s.Name, s.Inc, s.Version, s.MeshAddr, s.MeshName, s.APIAddr, s.Uptime.Seconds(), s.Ready, list(s.NotReady),
		dict(s.Members), list(s.Links), list(s.Keyspaces), list(s.Strong), s.Storage, s.Clock, dict(s.Drops), list(s.Warnings), list(s.Problems()),
		s.ClusterID, s.ClusterName, s.NodeID, list(s.Seeds), s.Speaks, list(s.Older), s.FailureTolerance, s.SafeToStop, s.Health, s.Diagnosis,
	})
}

// MarshalJSON encodes s in the format of the HTTP API.
func (s SeedStatus) MarshalJSON() ([]byte, error) {
	type plain SeedStatus
	return marshalPlain(plain(s))
}

// MarshalJSON encodes l in the format of the HTTP API.
func (l LinkStatus) MarshalJSON() ([]byte, error) {
	type plain LinkStatus
	l.Roles = dict(l.Roles)
	return marshalPlain(struct {
		plain
		RTT float64 `json:"rtt_ms"`
	}{plain(l), milliseconds(l.RTT)})
}

// MarshalJSON encodes k in the format of the HTTP API.
func (k KeyspaceStatus) MarshalJSON() ([]byte, error) {
	type plain KeyspaceStatus
	k.Origins, k.Divergences, k.Drops = list(k.Origins), list(k.Divergences), dict(k.Drops)
	return marshalPlain(plain(k))
}

// MarshalJSON encodes s in the format of the HTTP API.
func (s StrongStatus) MarshalJSON() ([]byte, error) {
	type plain StrongStatus
	out := struct {
		plain
		Age *float64 `json:"age_seconds"`
	}{plain: plain(s)}
	if s.Age >= 0 {
		seconds := s.Age.Seconds()
		out.Age = &seconds
	}
	return marshalPlain(out)
}

// MarshalJSON encodes b in the format of the HTTP API.
func (b BootstrapStatus) MarshalJSON() ([]byte, error) {
	type plain BootstrapStatus
	return marshalPlain(plain(b))
}

// MarshalJSON encodes s in the format of the HTTP API.
func (s ScrubStatus) MarshalJSON() ([]byte, error) {
	type plain ScrubStatus
	return marshalPlain(plain(s))
}

// MarshalJSON encodes l in the format of the HTTP API.
func (l LagStatus) MarshalJSON() ([]byte, error) {
	return marshalPlain(struct {
		Count uint64  `json:"count"`
		P50   float64 `json:"p50_ms"`
		P99   float64 `json:"p99_ms"`
	}{l.Count, milliseconds(l.P50), milliseconds(l.P99)})
}

// MarshalJSON encodes o in the format of the HTTP API.
func (o OriginStatus) MarshalJSON() ([]byte, error) {
	return marshalPlain(struct {
		Name  string    `json:"name"`
		Heard time.Time `json:"heard,omitzero"`
		Count uint64    `json:"count"`
		P50   float64   `json:"p50_ms"`
		P99   float64   `json:"p99_ms"`
	}{o.Name, o.Heard.UTC(), o.Count, milliseconds(o.P50), milliseconds(o.P99)})
}

// MarshalJSON encodes d in the format of the HTTP API.
func (d DivergenceStatus) MarshalJSON() ([]byte, error) {
	keys := make([]keyJSON, 0, len(d.Keys))
	for _, key := range d.Keys {
		keys = append(keys, keyOf(key))
	}
	return marshalPlain(struct {
		Peer   string    `json:"peer"`
		Since  time.Time `json:"since,omitzero"`
		Reason string    `json:"reason"`
		Keys   []keyJSON `json:"sample"`
	}{d.Peer, d.Since.UTC(), d.Reason, keys})
}

// MarshalJSON encodes c in the format of the HTTP API.
func (c ClockStatus) MarshalJSON() ([]byte, error) {
	return marshalPlain(struct {
		Offset     float64 `json:"offset_ms"`
		Neighbours int     `json:"neighbours"`
	}{milliseconds(c.Offset), c.Neighbours})
}

// MarshalJSON encodes s in the format of the HTTP API.
func (s StorageStatus) MarshalJSON() ([]byte, error) {
	type plain StorageStatus
	return marshalPlain(struct {
		plain
		Lag float64 `json:"lag_seconds"`
	}{plain(s), s.Lag.Seconds()})
}
