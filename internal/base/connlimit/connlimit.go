// Package connlimit divides the file descriptors of the process among the kinds of inbound
// connection, so that clients cannot starve other nodes, the operator or the node's own files.
package connlimit

// assumedFiles stands for the limit on systems that have none. It is the lowest limit at
// which every kind of connection reaches its maximum.
const assumedFiles = 65536

// promisedClients is the number of connections that every release has allowed a single client.
const promisedClients = 4096

// Limits are the numbers of inbound connections that a node accepts. Each has a maximum,
// because connections also cost memory. With few file descriptors their sum exceeds the
// supply, because a node must not refuse what earlier releases accepted.
type Limits struct {
	Clients int // over the API, etcd, Redis and Consul ports together
	// Unshared is the part of Clients that one client may take, whatever its fair share.
	Unshared int
	Peers    int // from other nodes, to forward calls or to follow a strong keyspace
	Socket   int // to the Unix socket
	DNS      int // DNS over TCP
}

// For returns the limits of a process that may open the given number of files.
func For(files int) Limits {
	files = min(files, assumedFiles)
	clients := max(min(files/2, 16384), min(files-files/16, promisedClients+promisedClients/8))
	return Limits{Clients: clients, Unshared: min(clients-clients/16, promisedClients), Peers: max(files/4, 256), Socket: promisedClients, DNS: 256}
}

// OfProcess returns the limits of this process.
func OfProcess() Limits { return For(Files()) }

// A Usage says how close a node is to one limit.
type Usage struct {
	Open, Max int
	// Holder names the port or the client that Open counts. It is empty if the limit
	// applies to all of them together.
	Holder string
}

// High reports whether 80% of the limit is in use.
func (u Usage) High() bool { return u.Open > 0 && u.Open*5 >= u.Max*4 }
