package containernet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/model/problem"
)

const (
	// maxProbedContainers bounds how many containers of one host are the target of a probe.
	maxProbedContainers = 3
	// maxConcurrentContainers bounds how many containers are probed at once.
	maxConcurrentContainers = 32
)

// A ContainerProber sends packets as a container would. It changes nothing, and is safe
// for concurrent use. An error that matches fs.ErrNotExist means that the container has stopped.
type ContainerProber interface {
	// Attachments is as in [Bridge].
	Attachments(h Host) (_ []Attachment, complete bool, err error)
	// Connect reports whether a TCP connection gets an answer from the target itself, even
	// a refusal. The zero Attachment stands for the host.
	Connect(from Attachment, to netip.Addr) (answered bool, err error)
	// Query asks a name server for the address of a name. The address is invalid if there is none.
	Query(ctx context.Context, from Attachment, server netip.Addr, name string) (_ netip.Addr, replied bool, err error)
	// InputBlocked describes a firewall that keeps containers from reaching the resolver of
	// h, the local host. The cause is empty if it finds none.
	InputBlocked(ctx context.Context, h Host) (cause, fix string, err error)
}

// selectWhere tests all items concurrently, and returns those that pass. A container that stops
// meanwhile does not pass.
func selectWhere[T any](items []T, test func(T) (bool, error)) (selected []T, err error) {
	wg := fanout.New(maxConcurrentContainers)
	passed, errs := make([]bool, len(items)), make([]error, len(items))
	for i, item := range items {
		wg.Go(func() { passed[i], errs[i] = test(item) })
	}
	wg.Wait()
	for i, item := range items {
		if errs[i] == nil && passed[i] {
			selected = append(selected, item)
		} else if err == nil && !errors.Is(errs[i], fs.ErrNotExist) {
			err = errs[i]
		}
	}
	return selected, err
}

// A containerProbe examines the network as the containers of one host see it.
type containerProbe struct {
	ContainerProber
	self  Host
	known map[netip.Addr]Container // what the runtime says about them
	// sources holds, by network, the container that sends the probes. On the shared network,
	// the host does so if it has no usable container.
	sources     map[string]Attachment
	connections chan struct{} // a semaphore
	incomplete  bool          // some containers could not be examined
}

// probeContainers checks the routes and the DNS of this host's containers, and the path
// between them. The result probes the containers of other hosts.
func (r *Report) probeContainers(ctx context.Context, o ExamineOptions) (*containerProbe, error) {
	p := &containerProbe{ContainerProber: o.Containers, self: o.Local.Host, known: map[netip.Addr]Container{}, sources: map[string]Attachment{}, connections: make(chan struct{}, maxConnections)}
	if p.self.AnySource && p.self.WireGuard == nil {
		r.Notes = append(r.Notes, "this host accepts VXLAN from any address; unless NAT rewrites the addresses of other hosts, pass --vxlan-from hosts to 'meshkv net run'")
	}
	r.checkRelays(p.self)
	attached, complete, err := p.Attachments(p.self)
	if err != nil {
		return p, err
	} else if !complete {
		p.incomplete = true
		r.Notes = append(r.Notes, "some containers were not examined, because their network namespaces are not accessible; run the command as root")
	}
	containers, _ := containersOf(ctx, o.Runtime, p.self) // the daemon reports a runtime that is down
	for _, c := range containers {
		p.known[c.Addr] = c
	}
	if o.Cluster != nil {
		all, _ := o.Catalog.Instances(ctx, &client.ServiceQuery{Tags: []string{ContainerTag}}) // the caller repeats the query, and reports its error
		x := newAliasIndex(all.Instances)
		r.Notes = append(r.Notes, nameNotes(containers, x)...)
		hosts, _ := Hosts(ctx, o.Cluster) // Examine has just read them
		r.Notes = append(r.Notes, stoppedNotes(containers, x, hosts, p.self.Runtime)...)
		var saved storedOwnNames
		if o.Running && readJSON(filepath.Join(o.Dir, ownNamesFile), ownNamesFormat, &saved) == nil { // the daemon logs a problem with the file
			r.Notes = append(r.Notes, reservationNotes(containers, x, saved.Reservations, p.self.Runtime)...)
		}
		if p.self.Runtime == Docker {
			r.Notes = append(r.Notes, shadowNotes(containers, x)...)
		}
	}
	if misrouted := slices.DeleteFunc(slices.Clone(attached), func(a Attachment) bool { return !a.Misrouted }); len(misrouted) > 0 {
		r.add(problem.NetForward, fmt.Sprintf("packets for other hosts leave %s through another network", p.describe(misrouted)),
			"check that 'meshkv net run' is running with CAP_SYS_ADMIN, and that no routing rule in the container overrides its routes")
	}
	usable := slices.DeleteFunc(attached, func(a Attachment) bool { return a.Misrouted })
	if o.Running && len(usable) > 0 {
		if usable, err = p.checkDNS(ctx, r, usable); err != nil {
			return p, err
		}
	}
	return p, p.probeNeighbors(r, usable)
}

// checkRelays finds the relays that carry only the shared network.
func (r *Report) checkRelays(self Host) {
	for _, peer := range r.Hosts {
		if r.relayLacksNamed(self, peer) {
			r.add(problem.NetForward, fmt.Sprintf("the named networks do not reach %s, because the relay %s does not have them", peer.Name, peer.Path.Relay),
				fmt.Sprintf("upgrade %s to version 0.5; if it has that, 'meshkv net ls NAME' shows why it lacks them", peer.Path.Relay))
		}
	}
}

func (r *Report) relayLacksNamed(self Host, peer HostStatus) bool {
	if peer.Path == nil || !peer.Block().IsValid() || peer.Named.Range != self.Named.Range {
		return false
	}
	for i := range r.Hosts { // without copying an entry, because probes write to them concurrently
		if h := &r.Hosts[i]; h.Name == peer.Path.Relay {
			return h.Named.Range != self.Named.Range
		}
	}
	return false
}

// nameNotes describes the names that may not mean what this host's containers expect.
func nameNotes(local []Container, x aliasIndex) (notes []string) {
	// Docker answers a name that exists on the host by itself, whoever asks.
	clashes := map[string]map[string][]string{} // the projects, by network and alias
	for key, instances := range x.named {
		if projects := projectsOf(instances); len(projects) > 1 && qualifierOf(key.name) == "" && !strings.HasSuffix(key.name, "."+key.network) {
			if clashes[key.network] == nil {
				clashes[key.network] = map[string][]string{}
			}
			clashes[key.network][key.name] = projects
		}
	}
	for _, c := range local {
		for alias, projects := range clashes[c.Network] {
			// The shared network may have many projects that do not concern this host.
			if c.Network != "" || slices.Contains(projects, c.Project) || slices.Contains(c.Aliases, alias) {
				notes = append(notes, fmt.Sprintf("the projects %s all have a container %s on the network %s, so the name can lead to the wrong one; give each project its own network with 'meshkv net create', or use %s",
					strings.Join(projects, ", "), alias, cmp.Or(c.Network, NetworkName), qualifiedName(alias, "PROJECT")))
			}
		}
		for _, service := range c.DependsOn {
			var hosts []string
			for _, i := range x.ofProject(strings.ToLower(service), scope{c.Network, strings.ToLower(c.Project)}) {
				hosts = append(hosts, i.Node.Name)
			}
			if hosts = slices.Compact(slices.Sorted(slices.Values(hosts))); len(hosts) > 1 {
				notes = append(notes, fmt.Sprintf("the service %s of the project %s runs on %s; if depends_on has started a second one, remove it, and use 'compose up --no-deps'",
					service, c.Project, strings.Join(hosts, " and ")))
			}
		}
	}
	slices.Sort(notes)
	return slices.Compact(notes)
}

// stoppedNotes describes the stopped containers of the local projects whose name another container has too.
func stoppedNotes(local []Container, x aliasIndex, hosts []Host, runtime string) (notes []string) {
	projects, localNames := map[scope]bool{}, map[scopedName]bool{}
	for _, c := range local {
		if c.Project != "" {
			projects[scope{c.Network, strings.ToLower(c.Project)}] = true
		}
		for _, name := range append(slices.Clip(c.Aliases), c.Name) {
			localNames[scopedName{c.Network, strings.ToLower(name)}] = true
		}
	}
	for s := range projects {
		for _, h := range hosts {
			for _, name := range h.Names[s.network][s.project] {
				key := scopedName{s.network, name}
				if len(x.ofProject(name, s)) > 0 || len(x.named[key]) == 0 && (s.network != "" || !x.services[name]) {
					continue
				}
				effect := fmt.Sprintf("so the project does not resolve the other %s; start the container, or remove it if the service has moved", name)
				if runtime == Docker && localNames[key] {
					effect = fmt.Sprintf("and Docker answers with the other %s on this host; give each project its own network, or use %s", name, qualifiedName(name, s.project))
				}
				notes = append(notes, fmt.Sprintf("on the network %s, the %s of the project %s is stopped on %s, %s", cmp.Or(s.network, NetworkName), name, s.project, h.Name, effect))
			}
		}
	}
	slices.Sort(notes)
	return notes
}

// reservationNotes describes the reservations that keep local containers from resolving another container with that name.
func reservationNotes(local []Container, x aliasIndex, reservations []claim, runtime string) (notes []string) {
	for _, r := range reservations {
		var callers []string
		dockerAnswers := false
		for _, c := range local {
			a := asker{project: strings.ToLower(c.Project)}
			for _, entry := range local {
				if entry.Name == c.Name {
					a.networks = append(a.networks, entry.Network)
				}
			}
			found := x.lookupExact(r.Name, a) // x has no claims
			own := slices.ContainsFunc(found, func(i client.ServiceInstance) bool { return strings.EqualFold(i.Service.Meta[projectKey], r.Project) })
			hidden := !own && (len(found) > 0 || x.services[r.Name] && slices.Contains(a.networks, ""))
			if hidden && r.scope() == (scope{c.Network, a.project}) && r.binds(c.Created) {
				callers = append(callers, c.Name)
			}
			hasName := slices.ContainsFunc(append(slices.Clip(c.Aliases), c.Name), func(name string) bool { return strings.EqualFold(name, r.Name) })
			dockerAnswers = dockerAnswers || runtime == Docker && c.Network == r.Network && hasName
		}
		if len(callers) == 0 {
			continue
		}
		slices.Sort(callers)
		fix := "restart 'meshkv net run'"
		if !r.Clashed {
			fix = "recreate those containers, or " + fix
		}
		effect := fmt.Sprintf("so until %s the other %s is hidden from %s; if the service has moved, %s",
			r.Lost.Add(reservationTime).UTC().Format(time.RFC3339), r.Name, strings.Join(callers, ", "), fix)
		if dockerAnswers {
			effect = fmt.Sprintf("and Docker answers with the other %s on this host; give each project its own network, or use %s", r.Name, qualifiedName(r.Name, r.Project))
		}
		notes = append(notes, fmt.Sprintf("on the network %s, the %s of the project %s is gone, %s", cmp.Or(r.Network, NetworkName), r.Name, r.Project, effect))
	}
	slices.Sort(notes)
	return notes
}

// shadowNotes describes the local containers with which Docker answers, although only other replicas are healthy.
func shadowNotes(local []Container, x aliasIndex) (notes []string) {
	for _, c := range local {
		if !c.Unhealthy && !c.Starting {
			continue
		}
		qualifier := strings.ToLower(cmp.Or(c.Network, c.Project))
		for _, alias := range append(slices.Clip(c.Aliases), c.Name) {
			alias = strings.ToLower(alias)
			if !slices.ContainsFunc(x.named[scopedName{c.Network, alias}], isHealthy) {
				continue
			}
			fix := "use " + qualifiedName(alias, qualifier) + ", which follows their health"
			if qualifier == "" {
				fix = "put them on a named network, and use " + qualifiedName(alias, "NETWORK")
			}
			notes = append(notes, fmt.Sprintf("Docker answers the name %s with the local container %s, which is not healthy, although other replicas are; %s", alias, c.Name, fix))
		}
	}
	slices.Sort(notes)
	return slices.Compact(notes)
}

// add records a problem of the probing host.
func (r *Report) add(code problem.Code, cause, fix string) {
	r.Problems = append(r.Problems, hostProblem(code, r.Self, "on "+r.Self+", "+cause, fix))
}

// describe returns the names of containers, or their addresses if the runtime does not know them.
func (p *containerProbe) describe(containers []Attachment) string {
	names := make([]string, len(containers))
	for i, a := range containers {
		if names[i] = p.known[a.Addr].Name; names[i] == "" {
			names[i] = a.Addr.String()
		}
	}
	if len(names) == 1 {
		return "the container " + names[0]
	}
	return "the containers " + strings.Join(names, ", ")
}

// checkDNS checks that the containers reach the resolver, and use it. If only some reach
// it, the others have firewalls of their own, and checkDNS returns only the former.
func (p *containerProbe) checkDNS(ctx context.Context, r *Report, containers []Attachment) ([]Attachment, error) {
	served, err := selectWhere(containers, func(a Attachment) (bool, error) {
		server := p.self.Gateway()
		if !p.self.Subnet.Contains(a.Addr) { // a named network
			server = DNSAddr
		}
		_, replied, err := p.Query(ctx, a, server, probeName)
		return replied, err
	})
	if err != nil {
		return nil, err
	}
	if len(served) == 0 {
		cause, fix, err := p.InputBlocked(ctx, p.self)
		if cause == "" {
			cause, fix = "a firewall probably drops their queries", fmt.Sprintf("allow TCP and UDP ports 53 and %d from %s", DNSPort, BridgeName)
		}
		r.add(problem.NetDNS, fmt.Sprintf("containers get no answer from the name server %v: %s", p.self.Gateway(), cause), fix)
		return containers, err
	}

	if named := func(a Attachment) bool { return !p.self.Subnet.Contains(a.Addr) }; slices.ContainsFunc(containers, named) && !slices.ContainsFunc(served, named) {
		if cause, fix, err := p.InputBlocked(ctx, p.self); err != nil {
			return nil, err
		} else if cause != "" {
			r.add(problem.NetDNS, fmt.Sprintf("the containers of named networks get no answer from the name server %v: %s", DNSAddr, cause), fix)
		}
	}

	var mu sync.Mutex                     // protects diverted
	diverted := map[string][]Attachment{} // by search domain
	unset, err := selectWhere(served, func(a Attachment) (bool, error) {
		lacks, domain, err := p.checkSettings(ctx, a)
		if domain != "" {
			mu.Lock()
			defer mu.Unlock()
			diverted[domain] = append(diverted[domain], a)
		}
		return lacks, err
	})
	if len(unset) > 0 { // not a problem, since a container may not need the names
		r.Notes = append(r.Notes, fmt.Sprintf("%s cannot resolve containers on other hosts; pass --dns %v, or set 'dns: %[2]v' in Compose", p.describe(unset), DNSAddr))
	}
	for domain, containers := range diverted {
		r.add(problem.NetDNS, fmt.Sprintf("a wildcard record in the search domain %s hides the names of containers from %s", domain, p.describe(containers)),
			"pass --dns-search . or set 'dns_search: .' in Compose")
	}
	return served, err
}

// checkSettings resolves probeName as the container's resolv.conf says. It reports whether
// the query misses the resolver, or else the search domain that answers first.
func (p *containerProbe) checkSettings(ctx context.Context, a Attachment) (lacks bool, domain string, err error) {
	config, err := dns.ClientConfigFromFile(p.known[a.Addr].ResolvConf) // CNI has none, which is like a container that has stopped
	if err != nil || len(config.Servers) == 0 {
		return true, "", err
	}
	server, _ := netip.ParseAddr(config.Servers[0])
	if addr, _, err := p.Query(ctx, a, server, probeName); addr != p.self.Gateway() {
		return true, "", err
	}
	for _, name := range config.NameList(probeName) {
		suffix := strings.Trim(strings.TrimPrefix(name, probeName), ".")
		if suffix == "" {
			break
		}
		if addr, _, err := p.Query(ctx, a, server, name); addr.IsValid() || err != nil {
			return false, suffix, err
		}
	}
	return false, "", nil
}
