// Package join is part of meshkv's engine; applications use packages node and client.
//
// It implements enrollment and certificate renewal, which run over
// trust.JoinProtocol connections to the mesh port.
//
// After the TLS handshake, the client knows from the certificate whether it reached a
// server. A plain member answers immediately with the servers' addresses, and the
// client sends it nothing, so it never sees the join token. With a server, the client
// exchanges one message in each direction. Each side closes its half of the connection
// after its message, so TLS detects truncation:
//
//	request   [join token or empty, certificate request]
//	answer    [outcome, servers, certificates, records, authority.pem or empty]
//
// A request without a token renews the certificate that the client presented in the
// handshake. A server holds a request for the name of a live node until the name is free, for a
// limited time, unless the certificate request has the organizational unit "no-wait".
//
// [Serve] is the server side; [Join] and [Renew] are the client side. All return when
// their context is done, and time out if the peer stalls.
package join
