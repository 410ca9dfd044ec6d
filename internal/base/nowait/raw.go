package nowait

import "net"

// RawListener returns a listener whose connections are those of [RawConn].
func RawListener(l net.Listener) net.Listener { return rawListener{l} }

type rawListener struct{ net.Listener }

func (l rawListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return RawConn(conn), err
}
