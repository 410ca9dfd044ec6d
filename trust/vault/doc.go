// Package vault is part of meshkv's engine; applications use packages node and client.
//
// It holds one node's security state (see package trust), in memory and on
// disk:
//
//	DATA/security/node.pem        the node's certificate chain and private key
//	DATA/security/records         all of the cluster's records
//	DATA/security/authority.pem   the CA's certificate and private key, on servers only
//	DATA/security/first           empty marker on the node that created the cluster
//
// The directory has mode 0700 and each file 0600. Files are replaced atomically, and
// node.pem is written last: a directory without it has no identity. If no directory is
// given, the state is kept only in memory.
//
// The main type is [Vault], which is safe for concurrent use.
package vault
