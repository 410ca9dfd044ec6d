package kernel

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/containernet"
)

// pollInterval applies to what has no events: the legacy variant of iptables, and the host's name servers.
const pollInterval = 2 * time.Second

// WatchKernel implements containernet.Bridge.
func (linux) WatchKernel(ctx context.Context, changed func()) error {
	version, err := run(ctx, "", "iptables", "--version")
	if err != nil {
		return err
	}
	legacy := !strings.Contains(version, "nf_tables")
	subscriptions := []subscription{{unix.NETLINK_ROUTE, routingFilter(), []int{
		unix.RTNLGRP_LINK, unix.RTNLGRP_NEIGH, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_RULE, unix.RTNLGRP_IPV4_NETCONF,
	}}, {unix.NETLINK_NETFILTER, changesRules, []int{unix.NFNLGRP_NFTABLES}}}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for _, s := range subscriptions {
		socket, err := s.open()
		if legacy && s.protocol == unix.NETLINK_NETFILTER && unavailable(err) { // the kernel has no nftables
			continue
		} else if err != nil {
			return fmt.Errorf("subscribe to netlink: %w", err)
		}
		defer socket.Close()
		wg.Go(func() { cancel(s.read(socket, changed)) })
	}
	poll(ctx, legacy, changed)
	return context.Cause(ctx)
}

// poll calls changed at once, and after each change that has no event, until ctx is done.
func poll(ctx context.Context, legacy bool, changed func()) {
	var tables legacyTables
	var lastServers []netip.AddrPort
	var lastRules, lastEdits uint64
	for first := true; first || wait.Sleep(ctx, pollInterval) == nil; first = false {
		var rules, edits uint64
		var err error // a table has changed during the read, or the repair fails too and reports why
		if legacy {
			edits = tableEdits.Load()
			rules, err = tables.checksum()
		}
		if servers := nameServers(); first || err != nil || rules != lastRules || edits != lastEdits || !slices.Equal(servers, lastServers) {
			lastServers, lastRules, lastEdits = servers, rules, edits
			changed()
		}
	}
}

// A subscription selects netlink events.
type subscription struct {
	protocol int
	relevant func(syscall.NetlinkMessage) bool
	groups   []int
}

func (s subscription) open() (*os.File, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, s.protocol)
	if err != nil {
		return nil, err
	}
	addr := unix.SockaddrNetlink{Family: unix.AF_NETLINK}
	for _, group := range s.groups {
		addr.Groups |= 1 << (group - 1)
	}
	if err := unix.Bind(fd, &addr); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), "netlink"), nil
}

// read calls changed for each relevant or lost event, until the socket is closed.
func (s subscription) read(socket *os.File, changed func()) error {
	for buffer := make([]byte, 1<<16); ; {
		n, err := socket.Read(buffer)
		if errors.Is(err, unix.ENOBUFS) {
			changed()
			continue
		} else if err != nil {
			return err
		}
		if messages, err := syscall.ParseNetlinkMessage(buffer[:n]); err != nil || slices.ContainsFunc(messages, s.relevant) {
			changed()
		}
	}
}

// routingFilter skips the neighbors of other devices than VXLAN's, which change all the time.
func routingFilter() func(syscall.NetlinkMessage) bool {
	tunnel := -1 // unknown
	return func(m syscall.NetlinkMessage) bool {
		if m.Header.Type != unix.RTM_NEWNEIGH && m.Header.Type != unix.RTM_DELNEIGH && m.Header.Type != unix.RTM_GETNEIGH {
			tunnel = -1
			return true
		}
		if tunnel < 0 {
			tunnel = indexIfUp(containernet.TunnelName)
		}
		neighbor, err := netlink.NeighDeserialize(m.Data)
		return err != nil || neighbor.LinkIndex == tunnel
	}
}

// changesRules selects the events of tables, chains and rules. Programs such as fail2ban keep changing sets.
func changesRules(m syscall.NetlinkMessage) bool {
	kind := m.Header.Type & 0xff
	return kind <= unix.NFT_MSG_DELRULE || kind > unix.NFT_MSG_NEWGEN // the latter include "nft destroy"
}
