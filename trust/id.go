package trust

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// ErrID means that a string is not a node ID in the canonical form of ID.String.
var ErrID = errors.New("invalid node identity")

const scheme = "meshkv://"

// A ClusterID is assigned to a cluster when it is created. It is only a label; the CA's
// key is what authenticates the cluster.
type ClusterID uint32

// String formats the ID as 8 hexadecimal digits.
func (c ClusterID) String() string { return fmt.Sprintf("%08x", uint32(c)) }

// parseCluster is the inverse of ClusterID.String. It does not report errors; callers
// validate the input by formatting the result and comparing.
func parseCluster(s string) ClusterID {
	n, _ := strconv.ParseUint(s, 16, 32)
	return ClusterID(n)
}

// A Kind is the role that a certificate gives a node.
type Kind uint8

// The kinds of node. The zero value is invalid.
const (
	Member Kind = iota + 1
	Server      // holds the CA's key, and votes in strong keyspaces
)

// String returns the kind as it appears in a certificate's URI.
func (k Kind) String() string {
	switch k {
	case Member:
		return "member"
	case Server:
		return "server"
	}
	return "unknown"
}

// hostName matches the DNS names allowed in a certificate: labels of letters, digits
// and hyphens, optionally preceded by a wildcard label.
var hostName = regexp.MustCompile(`^(\*\.)?([A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?\.)*[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?$`)

// nodeName matches valid node names. They contain no characters that need escaping in a
// URI.
var nodeName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// An ID is the identity of a node, as stated in its certificate.
type ID struct {
	Cluster     ClusterID
	Kind        Kind
	Name        string
	Revocations uint64 // the revocation count of Name when the certificate was issued
}

// SecondName returns an alias that a node may use while another live node has its name.
// n distinguishes aliases of the same name. An alias is not a valid certificate name,
// so it cannot collide with another node's name.
func SecondName(name string, n uint32) string { return fmt.Sprintf("_%s.%08x", name, n) }

// Bears reports whether name is the node's own name or one of its aliases (see
// [SecondName]).
func (id ID) Bears(name string) bool {
	if name == id.Name {
		return true
	}
	n, err := strconv.ParseUint(name[strings.LastIndexByte(name, '.')+1:], 16, 32)
	return err == nil && name == SecondName(id.Name, uint32(n))
}

// String returns the URI stored in the certificate, such as
// meshkv://7f3a9c21/member/host-7/0.
func (id ID) String() string {
	return fmt.Sprintf("%s%v/%v/%s/%d", scheme, id.Cluster, id.Kind, id.Name, id.Revocations)
}

// ParseID parses the output of String and rejects any other spelling. The error matches
// ErrID.
func ParseID(s string) (ID, error) {
	var id ID
	if parts := strings.Split(strings.TrimPrefix(s, scheme), "/"); len(parts) == 4 {
		id = ID{Cluster: parseCluster(parts[0]), Name: parts[2]}
		for _, k := range []Kind{Member, Server} {
			if parts[1] == k.String() {
				id.Kind = k
			}
		}
		id.Revocations, _ = strconv.ParseUint(parts[3], 10, 64)
	}
	// Formatting the result and comparing rejects all non-canonical spellings.
	if id.Kind == 0 || !nodeName.MatchString(id.Name) || id.String() != s {
		return ID{}, fmt.Errorf("%w: %.200q", ErrID, s)
	}
	return id, nil
}
