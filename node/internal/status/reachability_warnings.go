package status

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// addressWarnings reports advertised addresses that other machines cannot dial. The
// argument self is this node's name, and the function local returns the IP addresses of
// this machine.
func addressWarnings(self string, members []memberPath, local func() map[netip.Addr]bool) (all []problem.Problem) {
	i := slices.IndexFunc(members, func(m memberPath) bool { return m.Name == self })
	if i < 0 {
		return nil
	}
	own := ipOf(members[i].Addr)
	var isLocal map[netip.Addr]bool
	for _, m := range members {
		ip := ipOf(m.Addr)
		if m.Name == self || !m.Alive() || !ip.IsValid() {
			continue
		}
		switch {
		case ip.IsUnspecified():
			all = append(all, problem.Problem{
				Code:    problem.Address,
				Subject: m.Name,
				Cause:   fmt.Sprintf("%s advertises %s, which cannot be dialed", m.Name, m.Addr),
				Fix:     "set --advertise of that node to the HOST:PORT at which others reach it",
			})
		case own.IsLoopback() && !ip.IsLoopback():
			if isLocal == nil {
				isLocal = local()
			}
			if !isLocal[ip] {
				return []problem.Problem{{
					Code:  problem.OwnAddress,
					Cause: fmt.Sprintf("this node advertises %s, which %s at %s cannot reach", members[i].Addr, m.Name, m.Addr),
					Fix:   "bind the mesh to an address of this machine (--bind), or set --advertise",
				}}
			}
		case ip.IsLoopback() && !own.IsLoopback() && m.suspect():
			all = append(all, problem.Problem{
				Code:    problem.Address,
				Subject: m.Name,
				Cause:   fmt.Sprintf("%s advertises %s, which only its own machine can reach", m.Name, m.Addr),
				Fix:     "set --bind or --advertise of that node to an address of its machine",
			})
		}
	}
	return all
}

// ipOf returns the IP address of an IP:port pair, or the zero Addr for a host name.
func ipOf(addr string) netip.Addr {
	parsed, _ := netip.ParseAddrPort(addr)
	return parsed.Addr().Unmap()
}

func localAddrs() map[netip.Addr]bool {
	local := make(map[netip.Addr]bool)
	addrs, _ := net.InterfaceAddrs() // on error, every address counts as remote
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			local[p.Addr().Unmap()] = true
		}
	}
	return local
}

// firewallWarnings reports which nodes cannot reach each other. It takes three lists of
// member names:
//
//   - unresponsive: members that are suspect or do not answer at their address
//   - noUDP: members that answer only over TCP
//   - cannotReachUs: members that have failed to dial this node
func firewallWarnings(self string, members []memberPath, unresponsive, noUDP, cannotReachUs []string, views []peerView) (all []problem.Problem) {
	if len(unresponsive)+len(noUDP)+len(cannotReachUs)+len(views) == 0 {
		return nil
	}
	byName := make(map[string]memberPath, len(members))
	for _, m := range members {
		byName[m.Name] = m
	}
	linkedPeer := make(map[string]string) // for each member, a polled peer that has a link to it
	for _, v := range views {
		for _, m := range v.members {
			switch {
			case m.Name == self && m.Status != client.MemberAlive && m.Status != client.MemberLeft:
				cannotReachUs = union(cannotReachUs, []string{v.from})
			case m.RTT > 0 && linkedPeer[m.Name] == "":
				linkedPeer[m.Name] = v.from
			}
		}
	}
	port := peers.Port(byName[self].Addr)
	if len(cannotReachUs) > 0 {
		all = append(all, problem.Problem{
			Code:   problem.NotReached,
			SeenBy: slices.Clone(cannotReachUs),
			Cause:  fmt.Sprintf("%s cannot reach this node at %s, the address that it advertises", joinNames(cannotReachUs), byName[self].Addr),
			Fix:    fmt.Sprintf("correct --advertise, or open port %s of this machine for TCP and UDP", port),
		})
	}
	noUDP = slices.DeleteFunc(slices.Clone(noUDP), func(name string) bool {
		return slices.Contains(cannotReachUs, name) || slices.Contains(unresponsive, name)
	})
	if len(noUDP) > 0 && len(cannotReachUs) == 0 {
		all = append(all, problem.Problem{
			Code:  problem.NoUDP,
			Cause: fmt.Sprintf("UDP does not pass between this node and others (%s), though TCP does", joinNames(noUDP)),
			Fix:   fmt.Sprintf("open UDP port %s in the firewalls between them, in both directions", port),
		})
	}
	for _, name := range unresponsive {
		m := byName[name]
		switch ip := ipOf(m.Addr); {
		case ip.IsUnspecified(), ip.IsLoopback() && !ipOf(byName[self].Addr).IsLoopback(): // reported by addressWarnings
		case m.linked():
			all = append(all, problem.Problem{
				Code:    problem.Member,
				Subject: name,
				Cause:   fmt.Sprintf("%s does not answer at %s, the address that it advertises, though it has connected to this node", name, m.Addr),
				Fix:     fmt.Sprintf("correct --advertise of %s, or open port %s of its machine for TCP and UDP", name, peers.Port(m.Addr)),
			})
		case m.Disposable() && !m.Isolated && linkedPeer[name] == "": // it has probably vanished, and is about to be removed
		default:
			evidence := "it has not been declared failed"
			if linkedPeer[name] != "" {
				evidence = linkedPeer[name] + " has one"
			} else if m.Isolated {
				evidence = "it answers pings"
			}
			all = append(all, problem.Problem{
				Code:    problem.Member,
				Subject: name,
				Cause:   fmt.Sprintf("no link to %s at %s, though %s", name, m.Addr, evidence),
				Fix:     fmt.Sprintf("open TCP and UDP port %s between this machine and that one, in both directions", peers.Port(m.Addr)),
			})
		}
	}
	return all
}

// union returns the sorted union of a and b.
func union(a, b []string) []string {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

// joinNames formats names as "a, b and c", and truncates a long list with "and N more".
func joinNames(all []string) string {
	const limit = 5
	switch n := len(all); {
	case n == 0:
		return "no node"
	case n == 1:
		return all[0]
	case n <= limit:
		return strings.Join(all[:n-1], ", ") + " and " + all[n-1]
	default:
		return fmt.Sprintf("%s and %d more", strings.Join(all[:limit], ", "), n-limit)
	}
}
