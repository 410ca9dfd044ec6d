package agent

import (
	"fmt"
	"net"
	"time"

	miekg "github.com/miekg/dns"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/startup"
)

// parseStartupWait converts --startup-wait to node.Config.StartupWait.
func parseStartupWait(text string) (time.Duration, error) {
	switch text {
	case "":
		return 0, nil
	case "forever":
		return -1, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return 0, usererr.Usagef("--startup-wait %q: use a duration such as 30s, or forever", display.Printable(text))
	}
	return max(d, time.Nanosecond), nil // zero would select the default
}

// refuseWhileEnrolling makes the endpoints refuse the clients that have waited for startupWait, until
// the returned function is called, if the node has yet to get its certificate. That can take any
// time, during which the clients would hang.
func (a *Agent) refuseWhileEnrolling(startupWait time.Duration) (started func()) {
	status, limit := a.settings.EnrollmentStatus(), startup.WaitLimit(startupWait)
	if status == "" || startupWait < 0 {
		return func() {}
	}
	var stops []func()
	refuse := func(ln *net.Listener, refusal string) {
		l := startup.Refuse(*ln, limit, refusal)
		*ln, stops = l, append(stops, l.Started)
	}
	reason := "the agent is starting: it is " + status
	if a.consul != nil { // Consul's Go client retries only the status 500
		listeners := a.consul.listener.(*consulListener).all
		for i := range listeners {
			refuse(&listeners[i].Listener, fmt.Sprintf("HTTP/1.1 500 Internal Server Error\r\nConnection: close\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n%s", len(reason), reason))
		}
	}
	if a.redis != nil {
		refuse(&a.redis.listener, "-LOADING "+reason+"\r\n")
	}
	if a.etcd != nil { // gRPC reports a closed connection as Unavailable
		refuse(&a.etcd.listener, "")
	}
	if a.dns != nil {
		l := a.dns.listener.(*dnsListener)
		refuse(&l.Listener, "")
		stops = append(stops, failQueries(l.udp, limit))
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// failQueries answers the DNS queries on conn with SERVFAIL until stop is called. It starts after
// the delay, during which the queries wait in the kernel's queue.
func failQueries(conn net.PacketConn, delay time.Duration) (stop func()) {
	done := make(chan struct{})
	timer := time.AfterFunc(delay, func() {
		defer close(done)
		for packet := make([]byte, miekg.DefaultMsgSize); ; {
			n, from, err := conn.ReadFrom(packet)
			if err != nil {
				return
			}
			if query := new(miekg.Msg); query.Unpack(packet[:n]) == nil && !query.Response {
				if reply, err := new(miekg.Msg).SetRcode(query, miekg.RcodeServerFailure).Pack(); err == nil {
					conn.WriteTo(reply, from) // the client repeats a query that gets no reply
				}
			}
		}
	})
	return func() {
		if timer.Stop() {
			return
		}
		conn.SetReadDeadline(time.Now())
		<-done
		conn.SetReadDeadline(time.Time{})
	}
}
