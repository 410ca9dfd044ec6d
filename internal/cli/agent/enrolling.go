package agent

import (
	"fmt"
	"net"
	"time"

	miekg "github.com/miekg/dns"

	"github.com/meshkv/meshkv/internal/startup"
)

// refuseWhileEnrolling makes the endpoints refuse their clients until the returned function is
// called, if the node has yet to get its certificate. That can take any time, during which the
// clients would hang.
func (a *Agent) refuseWhileEnrolling() (started func()) {
	status := a.settings.EnrollmentStatus()
	if status == "" {
		return func() {}
	}
	var stops []func()
	refuse := func(ln *net.Listener, refusal string) {
		l := startup.Refuse(*ln, refusal)
		*ln, stops = l, append(stops, l.Started)
	}
	reason := "the agent is starting: it is " + status
	if a.consul != nil { // Consul's Go client retries only the status 500
		refuse(&a.consul.listener, fmt.Sprintf("HTTP/1.1 500 Internal Server Error\r\nConnection: close\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n%s", len(reason), reason))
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
		stops = append(stops, failQueries(l.udp))
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// failQueries answers the DNS queries on conn with SERVFAIL until stop is called.
func failQueries(conn *net.UDPConn) (stop func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for packet := make([]byte, miekg.DefaultMsgSize); ; {
			n, from, err := conn.ReadFromUDPAddrPort(packet)
			if err != nil {
				return
			}
			if query := new(miekg.Msg); query.Unpack(packet[:n]) == nil && !query.Response {
				if reply, err := new(miekg.Msg).SetRcode(query, miekg.RcodeServerFailure).Pack(); err == nil {
					conn.WriteToUDPAddrPort(reply, from) // the client repeats a query that gets no reply
				}
			}
		}
	}()
	return func() {
		conn.SetReadDeadline(time.Now())
		<-done
		conn.SetReadDeadline(time.Time{})
	}
}
