package consul

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/services"
)

// This file converts the definitions in a file. They have the fields of a registration, and
// in addition HCL's forms, script checks, and other defaults.

// minNanoseconds is the smallest duration without a unit that counts as nanoseconds, as it
// does in Consul's API. A smaller number counts as seconds.
const minNanoseconds = 10 * time.Millisecond

func (f *file) addService(e element) error {
	members := slices.Clone(e.value.(object))
	portLists := take(&members, "ports") // before distinct, because the block may be repeated
	members = f.distinct(members)
	checks, scripts, err := f.takeChecks(e, &members)
	if err != nil {
		return err
	}
	for i, m := range members {
		if fieldName(m.key) == "weights" {
			members[i].value = f.weights(m)
		}
	}
	var ports []any // plain would merge the objects
	for _, m := range portLists {
		if err := eachObject(m, true, func(port element) error { ports = append(ports, f.plain(port)); return nil }); err != nil {
			return err
		}
	}
	members = append(members, element{key: "ports", line: e.line, value: ports})
	var d serviceDefinition
	if err := decodeMembers(f, e, members, &d); err != nil {
		return err
	}
	for _, warning := range d.warnings {
		f.warnf(e, "%s", warning)
	}
	d.Checks = checks
	if err := f.AddService(f.position(e), d.Service, scripts); err != nil {
		return e.errorf("service %.80q: %w", d.Name, err)
	}
	return nil
}

// takeChecks removes the checks from the members of the service e, and returns them in the order
// of their default IDs. In a file, Consul numbers checks before check. Version 0.3 numbered check
// first, and heartbeats rely on that, so a JSON file keeps that order.
func (f *file) takeChecks(e element, members *object) (checks []client.HealthCheck, scripts []services.Script, err error) {
	order := []string{"checks", "check"}
	if f.isJSON {
		slices.Reverse(order)
	}
	used := make(map[string]bool)
	for _, name := range order {
		for _, m := range take(members, name) {
			err := eachObject(m, name == "check", func(e element) error {
				c, script, err := f.decodeCheck(e)
				if script != nil || !reflect.ValueOf(c.HealthCheck).IsZero() {
					checks, scripts, used[name] = append(checks, c.HealthCheck), append(scripts, script), true
				}
				return err
			})
			if err != nil {
				return nil, nil, err
			}
		}
	}
	if f.isJSON && len(used) == len(order) && slices.ContainsFunc(checks, func(c client.HealthCheck) bool { return c.ID == "" }) {
		const problem = `"check" gets the first default ID, service:ID:1, where Consul gives it the last; give each check an id`
		if f.opts.Bridged {
			return nil, nil, e.errorf(problem)
		}
		f.warnf(e, problem)
	}
	return checks, scripts, nil
}

// weights returns the value of e with Consul's default of 1 for each omitted weight. A JSON file
// that has only a passing weight keeps the warning weight 0, which it had in version 0.3.
func (f *file) weights(e element) any {
	value := f.plain(e)
	given, ok := value.(map[string]any)
	if !ok {
		return value
	}
	weights := make(map[string]any)
	for name, weight := range given {
		weights[fieldName(name)] = weight
	}
	switch {
	case weights["warning"] != nil:
	case f.isJSON && weights["passing"] != nil:
		f.warnf(e, "the warning weight is 0, where Consul's default is 1; set it explicitly")
	default:
		weights["warning"] = 1
	}
	if weights["passing"] == nil {
		weights["passing"] = 1
	}
	return weights
}

// addCheck adds a check that is defined outside a service.
func (f *file) addCheck(e element) error {
	c, script, err := f.decodeCheck(e)
	if c.serviceID == "" && c.DeregisterCriticalAfter != 0 {
		f.warnf(e, "ignored deregister_critical_service_after, because the check has no service_id")
		c.DeregisterCriticalAfter = 0
	}
	f.checks = append(f.checks, func() error {
		id := cmp.Or(c.ID, c.Name)
		replaced, err := f.AddCheck(f.position(e), c.serviceID, c.HealthCheck, script)
		if err != nil {
			return fmt.Errorf("%s: check %.80q: %w", f.position(e), id, err)
		}
		if replaced {
			f.warnf(e, "the check %.80q replaces an earlier one with the same ID", id)
		}
		return nil
	})
	return err
}

// decodeCheck returns a check, and its script if it has one.
func (f *file) decodeCheck(e element) (c checkDefinition, script services.Script, err error) {
	members := f.distinct(e.value.(object))
	commands := take(&members, "args", "scriptargs", "script")
	for i, m := range members {
		n, isNumber := m.value.(json.Number)
		if !isNumber || n == "0" || !slices.Contains([]string{"interval", "timeout", "ttl", "deregistercriticalserviceafter"}, fieldName(m.key)) {
			continue
		}
		text := string(n) + "s"
		if ns, err := n.Int64(); err == nil && time.Duration(ns) >= minNanoseconds {
			text = time.Duration(ns).String()
		}
		f.warnf(m, "%s has no unit, and counts as %s; write %s in quotes", m.key, text, text)
		members[i].value = text
	}
	if err := decodeMembers(f, e, members, &c); err != nil {
		return c, nil, err
	}
	for _, warning := range c.warnings {
		f.warnf(e, "%s", warning)
	}
	for _, m := range commands {
		var args []string
		switch text, _ := json.Marshal(f.plain(m)); { // plain values always marshal
		case isEmpty(text):
		case fieldName(m.key) == "script":
			return c, nil, m.errorf(`the field "script" was removed in Consul 1.1; write args, such as ["/bin/sh", "-c", "COMMAND"]`)
		case json.Unmarshal(text, &args) != nil || len(args) == 0 || args[0] == "":
			return c, nil, m.errorf("%s: expected a command and its arguments, as an array of strings", m.key)
		case f.opts.NewScript == nil:
			return c, nil, m.errorf("script checks are disabled; start the agent with --script-checks")
		default:
			script = f.opts.NewScript(args)
		}
	}
	return c, script, nil
}

// decodeMembers decodes members of the object e like the body of a registration. An error has
// the line of the member that causes it.
func decodeMembers[T any](f *file, e element, members object, into *T) error {
	for _, m := range take(&members, "token") {
		if m.value != nil && m.value != "" {
			f.warnf(m, "ignored the token, because definitions in files need no permission")
		}
	}
	decode := func(members object, into *T) error {
		text, _ := json.Marshal(f.plain(element{value: members})) // plain values always marshal
		return decodeJSON(text, into)
	}
	err := decode(members, into)
	if err == nil {
		return nil
	}
	for _, m := range members {
		own := decode(object{m}, new(T))
		if own == nil {
			continue
		}
		if _, isObject := m.value.(object); isObject && !f.isJSON { // see parseHCL
			return m.errorf("the block has the label %.60q, but a definition takes none; write name = %.60[1]q inside the block", m.key)
		}
		return m.errorf("%w", own)
	}
	return e.errorf("%w", err)
}

// take removes the members with the given field names from an object, and returns them.
func take(from *object, names ...string) (taken object) {
	*from = slices.DeleteFunc(*from, func(m element) bool {
		match := slices.Contains(names, fieldName(m.key))
		if match {
			taken = append(taken, m)
		}
		return match
	})
	return taken
}

// distinct returns a copy of members that has only the last one with each key, as Consul
// reads them.
func (f *file) distinct(members object) (kept object) {
	last := make(map[string]int)
	for i, m := range members {
		last[m.key] = i
	}
	for i, m := range members {
		if last[m.key] == i {
			kept = append(kept, m)
		} else {
			f.warnf(m, "ignored %.60q, because line %d has the same key", m.key, members[last[m.key]].line)
		}
	}
	return kept
}

// plain converts e for json.Marshal. It merges a list of objects into one object, because HCL,
// and JSON that was converted from HCL, write every block as a list.
func (f *file) plain(e element) any {
	switch value := e.value.(type) {
	case object:
		members := make(map[string]any)
		for _, m := range f.distinct(value) {
			members[m.key] = f.plain(m)
		}
		return members
	case list:
		items, merged, objects := make([]any, len(value)), make(map[string]any), 0
		for i, item := range value {
			items[i] = f.plain(item)
			if members, ok := items[i].(map[string]any); ok {
				maps.Copy(merged, members)
				objects++
			}
		}
		if objects > 0 && objects == len(items) {
			return merged
		}
		return items
	}
	return e.value
}
