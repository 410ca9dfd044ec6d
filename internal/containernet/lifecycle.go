package containernet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

const (
	// refusedPrefix precedes the name of a network that could not be created, in a key that no host
	// acts on. Version 0.5 kept such a network, so scripts follow up with "net rm", which must succeed.
	refusedPrefix = "network/refused/"
	refusedTTL    = 10 * time.Minute
)

// CreateOptions configure [CreateNetwork].
type CreateOptions struct {
	// Partial keeps the network even if some hosts cannot create it. They retry until they can.
	Partial bool
	// Uses are those of the caller's machine, whose daemon may not answer.
	Uses []Use
}

// CreateNetwork defines a named network, unless it exists, and waits briefly for the hosts. It needs
// no quorum. A zero d.Range selects the range of the other networks, or else one that no host uses.
// If a live host cannot create a new network, the network is not kept.
func CreateNetwork(ctx context.Context, c client.Cluster, catalog client.ServiceCatalog, d Definition, o CreateOptions) (NetworkStatus, error) {
	isNew, notes, err := define(ctx, c, d, o)
	if err != nil {
		return NetworkStatus{}, err
	}
	n, err := awaitChange(ctx, c, catalog, d.Name, notes)
	if !isNew || o.Partial || err == nil && len(n.failures()) == 0 || len(n.Containers) > 0 {
		return n, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	if _, err := deleteKey(ctx, c, definitionPrefix+d.Name); err != nil {
		return n, fmt.Errorf("withdraw the network after a failure: %w; run 'meshkv net rm %s'", err, d.Name)
	}
	if err != nil {
		return n, fmt.Errorf("the network was not kept, because the state of the hosts is unknown: %w", errors.Unwrap(err))
	}
	err = refuse(ctx, c, d.Name, notCreated(n, n.failures(), partialHint))
	_, _ = AwaitHosts(ctx, c, catalog, d.Name) // the hosts remove it in any case
	return NetworkStatus{}, err
}

const partialHint = ". To create it on the other hosts meanwhile, pass --partial"

// A NotCreatedError says which hosts cannot create a network. It matches client.ErrConflict.
type NotCreatedError struct {
	error
	Status NetworkStatus
}

func (e NotCreatedError) Unwrap() error { return e.error }

func notCreated(n NetworkStatus, failures []string, hint string) error {
	n.Removed = true
	return NotCreatedError{fmt.Errorf("%w: the network %s was not created. %s%s", client.ErrConflict, n.Name, joinSome(failures, ". "), hint), n}
}

// status describes a network that the answers have prevented.
func (f findings) status(d Definition) NetworkStatus {
	n := NetworkStatus{Name: d.Name, Range: d.Range, Removed: true, Containers: []ContainerStatus{}}
	for _, a := range f.answers {
		n.Hosts = append(n.Hosts, SegmentStatus{Name: a.Host, Agent: client.MemberAlive, Problem: a.Obstacle})
	}
	return n
}

// refuse records that a network was not kept, and returns the reason.
func refuse(ctx context.Context, c client.Cluster, name string, reason error) error {
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err == nil {
		_, err = ks.Put(ctx, refusedPrefix+name, nil, &client.PutOptions{TTL: refusedTTL})
	}
	if errors.Is(err, client.ErrDenied) {
		return reason
	}
	return errors.Join(reason, err)
}

// joinSome is like strings.Join, but abbreviates a long list.
func joinSome(items []string, separator string) string {
	if more := len(items) - maxNamedHosts; more > 0 {
		items = append(slices.Clip(items[:maxNamedHosts]), fmt.Sprintf("and %d more", more))
	}
	return strings.Join(items, separator)
}

// define stores a definition, unless it exists, or a survey shows that its name or its addresses are in use.
func define(ctx context.Context, c client.Cluster, d Definition, o CreateOptions) (isNew bool, notes []string, err error) {
	if err := CheckName(d.Name); err != nil {
		return false, nil, err
	}
	hosts, inUse, exists, err := compareDefinition(ctx, c, d)
	if exists || err != nil {
		return false, nil, err
	}
	q := question{Network: d.Name}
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
		return false, nil, err
	}
	if failures, hint := f.obstacles(o.Partial); len(failures) > 0 {
		return false, nil, refuse(ctx, c, d.Name, notCreated(f.status(d), failures, hint))
	}
	if hosts, inUse, exists, err = compareDefinition(ctx, c, d); exists || err != nil { // another caller may have been faster
		return false, nil, err
	}
	f.uses = append(f.uses, slices.DeleteFunc(slices.Clone(o.Uses), func(u Use) bool { return u.Closed })...) // only the daemon can judge closed ones
	if inUse.IsValid() {
		d.Range = inUse
	} else if len(q.Ranges) > 0 {
		if d.Range, err = chooseRange(q.Ranges, hosts, f.uses); err != nil {
			return false, nil, refuse(ctx, c, d.Name, NotCreatedError{err, f.status(d)})
		}
	}
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err == nil {
		err = putJSON(ctx, ks, definitionPrefix+d.Name, d.record(), &client.PutOptions{Durable: true})
	}
	return err == nil, f.creationNotes(q, d.Range), err
}

func compareDefinition(ctx context.Context, c client.Cluster, d Definition) (hosts []Host, inUse netip.Prefix, exists bool, err error) {
	hosts, definitions, err := readNamed(ctx, c)
	if err == nil {
		exists, err = checkDefinition(d, hosts, definitions)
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
func (f findings) obstacles(partial bool) (failures []string, hint string) {
	for _, a := range f.answers {
		if a.SwarmHasName {
			return []string{a.Host + ": " + a.Obstacle}, ""
		} else if a.Obstacle != "" && !partial {
			failures = append(failures, a.Host+": "+a.Obstacle)
		}
	}
	if f.lacksManager() && len(f.silentDocker) > 0 && !partial {
		failures = append(failures, "Only a Swarm manager knows whether the name is free, and none has answered; start or upgrade 'meshkv net run' on "+joinSome(f.silentDocker, ", "))
	}
	return failures, partialHint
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
		return []string{"the hosts were not asked for the names and addresses that they use, which needs read and write permission on " + HostsKeyspace + "/network/"}
	}
	if f.lacksManager() {
		notes = append(notes, fmt.Sprintf("no Swarm manager has answered, and workers know only the networks of their own containers; if 'docker network ls' on a manager lists an overlay network %s, run 'meshkv net rm %[1]s'", q.Network))
	}
	if len(q.Ranges) == 0 {
		return notes
	}
	if u, used := useIn(chosen, f.uses); used {
		notes = append(notes, fmt.Sprintf("the range overlaps %s; hosts still reach that, but containers need 'meshkv net run --allow-route'", u.What))
	} else if u, used := useIn(q.Ranges[0], f.uses); used {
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
	refused, _ := deleteKey(ctx, c, refusedPrefix+name) // otherwise it expires
	n, err := FindNetwork(networks, name)
	if err != nil && refused {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var names []string
	for _, c := range n.Containers {
		names = append(names, c.Name+" on "+c.Host)
	}
	if len(names) > 0 {
		return nil, fmt.Errorf("%w: the network %s is in use by %s; remove all its containers first, or run 'meshkv force-leave' for a host that is gone",
			client.ErrConflict, name, joinSome(names, ", "))
	}
	if notes, err = noteStopped(ctx, c, name); err != nil {
		return nil, err
	}
	_, err = deleteKey(ctx, c, definitionPrefix+name)
	return notes, err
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

func deleteKey(ctx context.Context, c client.Cluster, key string) (existed bool, err error) {
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err != nil {
		return false, err
	}
	deletion, err := ks.Delete(ctx, key, &client.DeleteOptions{Durable: true})
	return deletion.Deleted, err
}

func awaitChange(ctx context.Context, c client.Cluster, catalog client.ServiceCatalog, name string, notes []string) (NetworkStatus, error) {
	n, err := AwaitHosts(ctx, c, catalog, name)
	if err != nil {
		return n, fmt.Errorf("the change is made, but the state of the hosts is unknown: %w", err)
	}
	n.Notes = notes
	return n, nil
}
