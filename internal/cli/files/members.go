package files

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// What the cluster knows about the nodes of the hosts.

// splitDeparted separates the hosts whose nodes have left the cluster.
func (s *Store) splitDeparted(ctx context.Context, hosts []plan.Host) (present, departed []plan.Host, _ error) {
	if _, offline := plan.SplitOnline(hosts); len(offline) == 0 {
		return hosts, nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	members, err := s.cluster.Members(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("list the members: %w", err)
	}
	hasLeft := make(map[string]bool, len(members))
	for _, m := range members {
		hasLeft[m.Name] = m.Status == client.MemberLeft
	}
	for _, h := range hosts {
		if h.Departed(hasLeft) {
			departed = append(departed, h)
		} else {
			present = append(present, h)
		}
	}
	return present, departed, nil
}

func inMaintenance(checks []client.CheckResult) bool {
	return slices.ContainsFunc(checks, func(c client.CheckResult) bool { return c.Type == client.CheckTypeMaintenance })
}

// drainedHosts returns the online hosts at which all instances of a service are in maintenance. For
// the name "", the maintenance of any service that this client may read counts.
func (s *Store) drainedHosts(ctx context.Context, hosts []plan.Host, service string) (names []string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	found, err := s.services.Instances(ctx, &client.ServiceQuery{Service: service})
	if errors.Is(err, client.ErrDenied) { // only --service requires the permission, and Publish checks that
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("look up which hosts are in maintenance: %w", err)
	}
	drained, serving := make(map[string]bool), make(map[string]bool)
	for _, n := range found.Nodes {
		drained[n.Name] = inMaintenance(n.Checks)
	}
	for _, in := range found.Instances {
		if inMaintenance(in.Checks) || inMaintenance(in.Node.Checks) {
			drained[in.Node.Name] = true
		} else if service != "" { // otherwise, the drained service may be the one that reads the files
			serving[in.Node.Name] = true
		}
	}
	for _, h := range hosts {
		if h.Online && drained[h.NodeName()] && !serving[h.NodeName()] {
			names = append(names, h.Name)
		}
	}
	return names, nil
}

// blameClocks adds to err the wrong clock that the node knows of, if any.
func (s *Store) blameClocks(ctx context.Context, err error) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	status, _ := s.cluster.Status(ctx) // err is worth reporting without it
	for _, p := range status.Problems() {
		if p.Code == problem.Clock {
			return fmt.Errorf("%w; a wrong clock may be the cause: %s", err, p.Cause)
		}
	}
	return err
}
