package containernet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

const surveyDenied = "the hosts were not asked for the names and addresses that they use, which needs read and write permission on " + HostsKeyspace + "/network/"

// CreateOptions configure [CreateNetwork].
type CreateOptions struct {
	// Strict defines a new network only if every host answers, and reports no obstacle.
	Strict bool
	// Uses are those of the caller's machine. They count unless its daemon answers.
	Uses []Use
}

// CreateNetwork defines a named network, unless it exists, and waits briefly for the hosts. It needs
// no quorum. A zero d.Range selects the range of the other networks, or else one that no host uses.
//
// All checks precede the definition, which is never withdrawn, because another caller may rely on it.
// A host that cannot create a defined network reports that in the status, and retries.
func CreateNetwork(ctx context.Context, c client.Cluster, catalog client.ServiceCatalog, d Definition, o CreateOptions) (NetworkStatus, error) {
	notes, err := define(ctx, c, d, o)
	if err != nil {
		return NetworkStatus{}, err
	}
	return awaitChange(ctx, c, catalog, d.Name, notes)
}

// A NotCreatedError says which hosts cannot create a network. It matches client.ErrConflict.
type NotCreatedError struct {
	error
	Status NetworkStatus
}

func (e NotCreatedError) Unwrap() error { return e.error }

// status describes a network that the answers have prevented.
func (f findings) status(d Definition) NetworkStatus {
	n := NetworkStatus{Name: d.Name, Range: d.Range, Internal: d.Internal, Removed: true, Hosts: []SegmentStatus{}, Containers: []ContainerStatus{}}
	for _, a := range f.answers {
		n.Hosts = append(n.Hosts, SegmentStatus{Name: a.Host, Agent: client.MemberAlive, Problem: a.Obstacle})
	}
	return n
}

// joinSome is like strings.Join, but abbreviates a long list.
func joinSome(items []string, separator string) string {
	if more := len(items) - maxNamedHosts; more > 0 {
		items = append(slices.Clip(items[:maxNamedHosts]), fmt.Sprintf("and %d more", more))
	}
	return strings.Join(items, separator)
}

// define stores a definition, unless it exists, or a survey shows that its name or its addresses are in use.
func define(ctx context.Context, c client.Cluster, d Definition, o CreateOptions) (notes []string, err error) {
	if err := CheckName(d.Name); err != nil {
		return nil, err
	}
	hosts, inUse, exists, err := compareDefinition(ctx, c, d)
	if exists || err != nil {
		return nil, err
	}
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err != nil {
		return nil, err
	}
	q := question{Network: d.Name, Internal: d.Internal}
	switch {
	case inUse.IsValid():
		d.Range = inUse
	case d.Range.IsValid():
		q.Ranges = []netip.Prefix{d.Range}
	default:
		q.Ranges = hosts[0].Network.candidateRanges()
	}
	f, err := survey(ctx, c, hosts, q)
	if err != nil {
		return nil, err
	}
	if obstacles := append(f.obstacles(o.Strict), f.silentClaims(hosts, d.Name)...); len(obstacles) > 0 {
		err := fmt.Errorf("%w: the network %s was not created. %s", client.ErrConflict, d.Name, joinSome(obstacles, ". "))
		return nil, NotCreatedError{err, f.status(d)}
	}
	if hosts, inUse, exists, err = compareDefinition(ctx, c, d); exists || err != nil { // another caller may have been faster
		return nil, err
	}
	if !f.hasOwn { // only the daemon knows the allowed routes, and can judge closed connections
		f.known = append(f.known, slices.DeleteFunc(slices.Clone(o.Uses), func(u Use) bool { return u.Closed })...)
	}
	if inUse.IsValid() {
		d.Range = inUse
	} else if len(q.Ranges) > 0 {
		if d.Range, err = chooseRange(q.Ranges, hosts, f.uses()); err != nil {
			return nil, NotCreatedError{err, f.status(d)}
		}
	}
	return f.creationNotes(q, d.Range), putDefinition(ctx, ks, d)
}

// putDefinition stores d. It writes the marker last, because that would revive an earlier internal definition.
func putDefinition(ctx context.Context, ks client.Keyspace, d Definition) error {
	o := &client.PutOptions{Durable: true}
	err := putJSON(ctx, ks, d.key(), d, o)
	if err == nil && d.Internal {
		_, err = ks.Put(ctx, definitionPrefix+d.Name, []byte(internalMarker), o)
	}
	return err
}

var errPartlyInternal = errors.New("an internal network with this name is partly created or removed")

// checkInternalKeys returns errPartlyInternal if an undefined network has one of the two keys of an
// internal one. The other key may still arrive, so only "net rm" may free the name.
func checkInternalKeys(ctx context.Context, c client.Cluster, name string) error {
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err != nil {
		return err
	}
	key := definitionPrefix + name
	for e, err := range ks.List(ctx, key, nil) {
		if err != nil {
			return err
		}
		if e.Key == key+internalSuffix || e.Key == key && string(e.Value) == internalMarker {
			return fmt.Errorf("%w: %w; pass --internal, or first run 'meshkv net rm %s'", client.ErrConflict, errPartlyInternal, name)
		}
	}
	return nil
}

func compareDefinition(ctx context.Context, c client.Cluster, d Definition) (hosts []Host, inUse netip.Prefix, exists bool, err error) {
	hosts, definitions, err := readNamed(ctx, c)
	if err == nil {
		exists, err = checkDefinition(d, hosts, definitions)
	}
	if err == nil && !exists && !d.Internal {
		err = checkInternalKeys(ctx, c, d.Name)
	}
	return hosts, rangeInUse(hosts, definitions), exists, err
}

// checkDefinition compares d with the existing networks, and reports whether it is one of them.
func checkDefinition(d Definition, hosts []Host, definitions []Definition) (exists bool, err error) {
	if d.Range.IsValid() {
		if err := hosts[0].Network.checkNamedRange(d.Range); err != nil {
			return false, err
		}
	}
	old, defined := findDefinition(definitions, d.Name)
	switch inUse := rangeInUse(hosts, definitions); {
	case defined && d.Internal && !old.Internal:
		return false, fmt.Errorf("%w: the network %s exists, and is not internal; first remove it with 'meshkv net rm'", client.ErrConflict, d.Name)
	case defined && (!d.Range.IsValid() || d.Range == old.Range):
		return true, nil
	case len(definitions) >= MaxNamed:
		return false, fmt.Errorf("%w: there are already %d named networks, and a host has room for %d; remove one with 'meshkv net rm'", client.ErrPoolExhausted, len(definitions), MaxNamed)
	case defined || inUse.IsValid() && d.Range.IsValid() && d.Range != inUse:
		return false, fmt.Errorf("%w: the named networks use the range %v; to change it, first remove all of them", client.ErrConflict, cmp.Or(old.Range, inUse))
	}
	if i := slices.IndexFunc(hosts, func(h Host) bool { return h.Level < protocol.NetSurveys && !h.Removed }); i >= 0 && d.Internal {
		return false, fmt.Errorf("%w: %s cannot have an internal network; upgrade it to version 0.6, and restart 'meshkv net run', which must use the agent's Unix socket", client.ErrConflict, hosts[i].Name)
	}
	return false, nil
}

// obstacles returns why the network must not be defined. A name of Swarm's is never taken.
func (f findings) obstacles(strict bool) (obstacles []string) {
	for _, a := range f.answers {
		if a.SwarmHasName || strict && a.Obstacle != "" {
			obstacles = append(obstacles, a.Host+": "+a.Obstacle)
		}
	}
	if strict && f.denied {
		return []string{surveyDenied}
	} else if strict && len(f.silent) > 0 {
		obstacles = append(obstacles, joinSome(f.silent, ", ")+": no answer; start or upgrade 'meshkv net run' there")
	}
	if strict && f.lacksManager() {
		obstacles = append(obstacles, "Only a Swarm manager knows whether the name is free, and none has answered; run 'meshkv net run' on a manager")
	}
	return obstacles
}

// silentClaims consults the records of Swarm's managers if none of them has answered.
func (f findings) silentClaims(hosts []Host, network string) (obstacles []string) {
	if !f.lacksManager() {
		return nil
	}
	for _, h := range hosts {
		if !h.Removed && h.Swarm.Role == SwarmManager && slices.Contains(h.Swarm.Networks, network) {
			obstacles = append(obstacles, fmt.Sprintf("%s last reported that %v; use another name, or start Docker and 'meshkv net run' there", h.Name, errSwarmName))
		}
	}
	return obstacles
}

// lacksManager reports whether a worker of a Swarm has answered, but no manager.
func (f findings) lacksManager() bool {
	has := func(role SwarmRole) bool {
		return slices.ContainsFunc(f.answers, func(a answer) bool { return a.Swarm == role })
	}
	return has(SwarmWorker) && !has(SwarmManager)
}

// creationNotes explains the choice of the range, and says what could not be checked.
func (f findings) creationNotes(q question, chosen netip.Prefix) (notes []string) {
	if f.denied {
		return []string{surveyDenied}
	}
	if f.lacksManager() {
		notes = append(notes, fmt.Sprintf("no Swarm manager has answered, and workers know only the networks of their own containers; if 'docker network ls' on a manager lists an overlay network %s, run 'meshkv net rm %[1]s'", q.Network))
	}
	if len(q.Ranges) == 0 {
		return notes
	}
	if u, used := useIn(chosen, f.uses()); used {
		notes = append(notes, fmt.Sprintf("the range overlaps %s; hosts still reach that, but containers need 'meshkv net run --allow-route'", u.What))
	} else if u, used := useIn(q.Ranges[0], f.uses()); used {
		notes = append(notes, fmt.Sprintf("the usual range %v overlaps %s", q.Ranges[0], u.What))
	}
	if len(f.silent) > 0 {
		notes = append(notes, "the range was not checked against the routes and connections of "+joinSome(f.silent, ", ")+", where 'meshkv net run' is unreachable or older than version 0.6")
	}
	return notes
}

// RemoveNetwork deletes the definition of a named network, unless the agent knows of running containers
// on it, and waits briefly for the hosts. It needs no quorum. Each host keeps its subnet until it has no container there.
func RemoveNetwork(ctx context.Context, c client.Cluster, catalog client.ServiceCatalog, name string) (NetworkStatus, error) {
	notes, err := undefine(ctx, c, catalog, name)
	if err != nil {
		return NetworkStatus{}, err
	}
	return awaitChange(ctx, c, catalog, name, notes)
}

func undefine(ctx context.Context, c client.Cluster, catalog client.ServiceCatalog, name string) (notes []string, err error) {
	if name == NetworkName {
		return nil, fmt.Errorf("%w: %s is the shared network; 'meshkv net leave' removes it from a host", client.ErrBadRequest, name)
	}
	networks, err := Networks(ctx, c, catalog)
	if err != nil {
		return nil, err
	}
	n, err := FindNetwork(networks, name)
	if err != nil && !errors.Is(checkInternalKeys(ctx, c, name), errPartlyInternal) {
		return nil, err
	}
	var names []string
	for _, c := range n.Containers {
		names = append(names, c.Name+" on "+c.Host)
	}
	if len(names) > 0 {
		return nil, fmt.Errorf("%w: the network %s is in use by %s; remove all its containers first, or run 'meshkv force-leave NAME' for a host that is gone",
			client.ErrConflict, name, joinSome(names, ", "))
	}
	if notes, err = noteStopped(ctx, c, name); err != nil {
		return nil, err
	}
	return notes, deleteDefinition(ctx, c, name)
}

// noteStopped names the stopped containers that the removal of a network affects.
func noteStopped(ctx context.Context, c client.Cluster, network string) (notes []string, err error) {
	hosts, err := Hosts(ctx, c)
	if err != nil {
		return nil, err
	}
	f, err := survey(ctx, c, hosts, question{Network: network})
	for _, a := range f.answers {
		if len(a.Stopped) > 0 && a.Obstacle == "" {
			notes = append(notes, fmt.Sprintf("stopped containers on %s use the network: %s; remove them, or create the network again before you start them", a.Host, strings.Join(a.Stopped, ", ")))
		}
	}
	return notes, err
}

// deleteDefinition first deletes the marker, or the ordinary definition that an internal one may hide, so that an
// interruption cannot open the network.
func deleteDefinition(ctx context.Context, c client.Cluster, name string) error {
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err != nil {
		return err
	}
	_, err = ks.Delete(ctx, definitionPrefix+name, &client.DeleteOptions{Durable: true})
	if err == nil {
		_, err = ks.Delete(ctx, definitionPrefix+name+internalSuffix, &client.DeleteOptions{Durable: true})
	}
	return err
}

func awaitChange(ctx context.Context, c client.Cluster, catalog client.ServiceCatalog, name string, notes []string) (NetworkStatus, error) {
	n, err := AwaitHosts(ctx, c, catalog, name)
	if err != nil {
		return n, fmt.Errorf("the change is made, but the state of the hosts is unknown: %w", err)
	}
	n.Notes = notes
	return n, nil
}
