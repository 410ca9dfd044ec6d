//go:build linux

package lab

import (
	"context"
	"fmt"
	"net/url"

	"github.com/meshkv/meshkv/examples/overlay"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

// Move moves a container to another host, keeping its addresses. First the new host
// claims the IP address, which makes it unreachable on the old host. Then Move
// re-creates the container's link, the new host announces the container, and the old
// host withdraws its record.
func (d Dir) Move(ctx context.Context, s *State, container, to string) error {
	c, err := s.Container(container)
	if err != nil {
		return err
	}
	target, err := s.Host(to)
	if err != nil {
		return err
	}
	source, err := s.Host(c.Host)
	if err != nil {
		return err
	}
	switch {
	case source.Name == target.Name:
		return fmt.Errorf("lab: %s is on %s already", container, to)
	case !target.Agent.Alive():
		return fmt.Errorf("lab: the agent of %s is dead", to)
	}
	var claim overlay.Claim
	if err := s.clientFor(*target).call(ctx, "POST", ControlPort, "/claims", c.IP, &claim); err != nil {
		return err
	}
	former := *c
	c.Host, c.Token = to, claim.Token
	// Save first, so that another Move or Down can clean up after a crash from here on.
	if err := d.Save(s); err != nil {
		return err
	}
	if !source.Removed {
		if err := netlab.Unplug(s.namespace(source.Name), c.Name); err != nil {
			return err
		}
	}
	if err := netlab.Unplug(s.namespace(c.Name), "eth0"); err != nil {
		return err
	}
	if err := s.plug(*c); err != nil {
		return err
	}
	if err := s.clientFor(*target).attach(ctx, *c); err != nil {
		return err
	}
	if source.Agent.Alive() {
		key := url.QueryEscape(former.Endpoint().Key())
		return s.clientFor(*source).call(ctx, "DELETE", ControlPort, "/endpoints?key="+key, nil, nil)
	}
	return nil // a dead host's record is hidden, and its token is stale anyway
}

// Kill sends SIGKILL to a host's agent. If removeNamespace is set, it also deletes the
// host's namespace, and with it the links of its containers.
func (d Dir) Kill(ctx context.Context, s *State, name string, removeNamespace bool) error {
	h, err := s.Host(name)
	if err != nil {
		return err
	}
	if err := h.Agent.Kill(ctx); err != nil {
		return err
	}
	if !removeNamespace || h.Removed {
		return nil
	}
	h.Removed = true
	if err := d.Save(s); err != nil {
		return err
	}
	return s.namespace(name).Delete()
}

// Partition splits the underlay so that hosts reach only those in their own group. A
// host in no group reaches all hosts.
func (d Dir) Partition(s *State, groups [][]string) error {
	for _, g := range groups {
		for _, name := range g {
			if _, err := s.Host(name); err != nil {
				return err
			}
		}
	}
	s.Groups = groups
	if err := d.Save(s); err != nil {
		return err
	}
	return s.Switch().Partition(groups...)
}

// Heal ends the partition and returns how much traffic it dropped.
func (d Dir) Heal(s *State) (netlab.Dropped, error) {
	dropped, _, err := s.Switch().Dropped()
	if err != nil {
		return dropped, err
	}
	if err := s.Switch().Heal(); err != nil {
		return dropped, err
	}
	s.Groups = nil
	return dropped, d.Save(s)
}
