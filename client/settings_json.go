package client

import (
	"encoding/json"
	"fmt"
	"time"
)

// MarshalJSON encodes h in the format of the HTTP API.
func (h History) MarshalJSON() ([]byte, error) {
	type event struct {
		Type     HistoryType `json:"type"`
		Version  string      `json:"version,omitempty"`
		Origin   string      `json:"origin,omitempty"`
		Modified time.Time   `json:"modified,omitzero"`
		Arrived  time.Time   `json:"arrived,omitzero"`
		Lag      *float64    `json:"lag_ms,omitempty"`
		Removes  []string    `json:"removes,omitempty"`
		Shown    bool        `json:"shown"`
		Bytes    int         `json:"bytes,omitempty"`
		Value    *[]byte     `json:"value,omitempty"`
	}
	events := make([]event, len(h.Events))
	for i, e := range h.Events {
		out := event{
			Type: e.Type, Version: e.Version.String(), Origin: e.Origin, Modified: e.Modified.UTC(), Arrived: e.Arrived.UTC(),
			Shown: e.Shown, Bytes: e.Bytes,
		}
		if !out.Modified.IsZero() && !out.Arrived.IsZero() {
			lag := milliseconds(e.Lag())
			out.Lag = &lag
		}
		for _, v := range e.Removes {
			out.Removes = append(out.Removes, v.String())
		}
		if e.Value != nil {
			out.Value = &e.Value
		}
		events[i] = out
	}
	return marshalPlain(struct {
		Keyspace string `json:"keyspace"`
		keyJSON
		Node     string    `json:"node"`
		Since    time.Time `json:"since"`
		OpsSince time.Time `json:"ops_since,omitzero"`
		Events   []event   `json:"events"`
		More     bool      `json:"more,omitempty"`
	}{h.Keyspace, keyOf(h.Key), h.Node, h.Since.UTC(), h.OpsSince.UTC(), events, h.More})
}

// ParseSettingsChange parses a change in the JSON format of the HTTP API. The error
// matches ErrBadRequest.
func ParseSettingsChange(text []byte) (change SettingsChange, err error) {
	if err = json.Unmarshal(text, &change); err != nil {
		err = fmt.Errorf("%w: cannot parse the keyspace settings (valid settings are frozen, max_value, max_keys, max_bytes, rate, settle_after_ms, schema, order and history): %w", ErrBadRequest, err)
	}
	return change, err
}
