package api

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/trust"
)

// attest executes client.OpAttest.
func (s *service) attest(c *client.Call) (r client.Reply, err error) {
	var a trust.Attestation // an unsecured node has no key
	if v := s.opts.Security; v != nil {
		if a, err = v.Identity().Attest([]byte(c.Key)); err != nil {
			return r, err
		}
	}
	r.Document, err = json.Marshal(a)
	return r, err
}

// verifier executes client.OpVerifier.
func (s *service) verifier(c *client.Call) (r client.Reply, err error) {
	t := reply.Trust{Version: "unsecured"}
	if v := s.opts.Security; v != nil {
		// Compute the version first, so that a concurrent change is reported again.
		t.Version = fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, v.Digest(), v.Issued().Unix(), v.ID(), trust.HashOf(v.Identity().Authority()))))
		if t.Version != c.Key {
			v.Trust(func(s *trust.Store) { t.Verifier = new(s.Verifier()) })
		}
	}
	r.Document, err = json.Marshal(t)
	return r, err
}
