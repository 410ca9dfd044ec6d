package consul

import (
	"encoding/json"
	"errors"
	"fmt"
)

// This file has the destinations of fields that belong to features which meshkv lacks, but
// that clients also send with values that do not ask for those features.

// An onlyDefault accepts the name of the default namespace or partition.
type onlyDefault struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*onlyDefault) UnmarshalJSON(value []byte) error {
	if isEmpty(value) || string(value) == `"default"` {
		return nil
	}
	return errors.New("meshkv has no namespaces or admin partitions; remove the field")
}

// A noProxy accepts a Proxy whose fields are empty at every depth.
type noProxy struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*noProxy) UnmarshalJSON(value []byte) error {
	var proxy any
	if json.Unmarshal(value, &proxy) != nil || !isDeeplyEmpty(proxy) {
		return errors.New(string(noServiceMesh))
	}
	return nil
}

func isDeeplyEmpty(value any) bool {
	switch v := value.(type) {
	case map[string]any:
		for _, member := range v {
			if !isDeeplyEmpty(member) {
				return false
			}
		}
		return true
	case []any:
		return len(v) == 0
	}
	return value == nil || value == "" || value == false || value == 0.0
}

// A noConnect accepts a Connect that does not enable the service mesh. Even an empty
// SidecarService does.
type noConnect struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*noConnect) UnmarshalJSON(value []byte) error {
	var sidecar any
	err := fields{"native": noServiceMesh, "proxy": new(noProxy), "sidecarservice": &sidecar}.decode(value)
	if err == nil && sidecar != nil {
		return fmt.Errorf("SidecarService: %s", noServiceMesh)
	}
	return err
}
