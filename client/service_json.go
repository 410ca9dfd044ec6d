package client

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// plainCheck is a HealthCheck without its JSON methods.
type plainCheck HealthCheck

// checkJSON is the JSON form of a HealthCheck.
type checkJSON struct {
	plainCheck
	TTL                     durationText `json:"ttl,omitempty"`
	Interval                durationText `json:"interval,omitempty"`
	Timeout                 durationText `json:"timeout,omitempty"`
	DeregisterCriticalAfter durationText `json:"deregister_critical_after,omitempty"`
}

// MarshalJSON implements json.Marshaler.
func (c HealthCheck) MarshalJSON() ([]byte, error) {
	return json.Marshal(checkJSON{plainCheck(c), durationText(c.TTL), durationText(c.Interval), durationText(c.Timeout), durationText(c.DeregisterCriticalAfter)})
}

// UnmarshalJSON implements json.Unmarshaler. It rejects unknown fields, because a
// misspelled one would silently change what the check does.
func (c *HealthCheck) UnmarshalJSON(data []byte) error {
	var j checkJSON
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(&j); err != nil {
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok { // encoding/json does not add the enclosing field
			wrong.Field = cmp.Or(wrong.Field, "a check")
		}
		return err
	}
	*c = HealthCheck(j.plainCheck)
	c.TTL, c.Interval, c.Timeout = time.Duration(j.TTL), time.Duration(j.Interval), time.Duration(j.Timeout)
	c.DeregisterCriticalAfter = time.Duration(j.DeregisterCriticalAfter)
	return nil
}

// A durationText is a duration whose JSON form is a string such as "10s".
type durationText time.Duration

func (d durationText) MarshalJSON() ([]byte, error) { return json.Marshal(time.Duration(d).String()) }

func (d *durationText) UnmarshalJSON(data []byte) error {
	text := "0s" // the value of null
	if json.Unmarshal(data, &text) == nil {
		if v, err := time.ParseDuration(text); err == nil {
			*d = durationText(v)
			return nil
		}
	}
	return fmt.Errorf("invalid duration %.40s: use a string with a unit, such as \"10s\"", data)
}
