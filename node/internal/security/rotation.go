package security

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/vault"
)

const (
	// maxCertificateProbes limits how many members are asked for their certificate concurrently.
	maxCertificateProbes = 16
	// rotationStagger separates the servers that are asked to start a rotation at once, as by a
	// playbook. The first one's records then reach the others, which refuse.
	rotationStagger = time.Second
	maxServerRank   = 6
)

// RotateCA executes one step of a CA rotation: client.AuthorityRenew or
// client.AuthorityReplace creates the new CA, and client.AuthorityFinish retires the old one.
func (m *Manager) RotateCA(ctx context.Context, step string) error {
	if step == client.AuthorityFinish {
		return m.finishRotation(ctx)
	}
	return m.startRotation(ctx, step == client.AuthorityReplace)
}

// startRotation creates the new CA. The argument compromised is true if the old CA's
// key may have been stolen.
func (m *Manager) startRotation(ctx context.Context, compromised bool) error {
	err := wait.Sleep(ctx, time.Duration(m.serverRank())*rotationStagger)
	if err == nil {
		err = m.checkNoOtherRotation(ctx)
	}
	if err == nil {
		err = m.vault.Succeed(compromised)
	}
	switch {
	case errors.Is(err, trust.ErrUnfinished) && m.isReplacing():
		return fmt.Errorf("%w: %w; enroll every other node again with a new join token, until 'meshkv status' lists none, and only then run 'meshkv ca rotate --finish', which locks out the rest", client.ErrConflict, err)
	case errors.Is(err, trust.ErrUnfinished):
		return fmt.Errorf("%w: %w; run 'meshkv ca rotate --finish' first", client.ErrConflict, err)
	case errors.Is(err, trust.ErrNoSuccessor) && compromised: // do not suggest 'ca extend' here, because that keeps the stolen key
		return fmt.Errorf("%w; if the cluster CA's key was stolen, have your own CA revoke the cluster CA, create a new cluster CA with 'meshkv ca init --csr', "+
			"delete security/ in each data directory, and enroll all nodes again", err)
	case errors.Is(err, trust.ErrNoSuccessor):
		return fmt.Errorf("%w; instead, have your own CA sign the cluster CA's certificate again, with 'meshkv ca extend'", err)
	case err != nil:
		return err
	}
	m.cluster.Logger.Info("created a new CA", "authority", m.vault.Authority().Hash.String())
	return m.vault.Sign(m.vault.Identity().Terms().Addr) // switch this server to the new CA now, because joining nodes will verify it against that CA
}

// serverRank returns the number of live servers whose names sort before this one's, up to maxServerRank.
func (m *Manager) serverRank() (rank int) {
	for _, member := range m.cluster.Directory.View().Others() {
		if member.IsServer() && member.Alive() && member.Name < m.vault.ID().Name {
			rank++
		}
	}
	return min(rank, maxServerRank)
}

// isReplacing reports whether this server's CA is the replacement of a compromised one.
func (m *Manager) isReplacing() bool {
	ca := m.vault.Authority()
	return ca != nil && ca.Apart()
}

// checkNoOtherRotation fails if a live server may have a newer CA than this one. Otherwise the
// key of an unfinished rotation may be lost, and only another rotation can replace it.
func (m *Manager) checkNoOtherRotation(ctx context.Context) error {
	var rotating bool
	m.vault.Trust(func(s *trust.Store) { rotating = len(s.Authorities()) > 1 })
	switch own := trust.HashOf(m.vault.Identity().Authority()); {
	case !rotating || !slices.ContainsFunc(m.membersWithoutCA(ctx, own), m.isServerName):
		return nil
	case m.vault.Authority() == nil:
		return vault.ErrNoAuthority
	}
	return trust.ErrUnfinished
}

// finishRotation stops trusting the old CA. It normally fails while any live member
// lacks a certificate from the new CA. If the old CA is compromised, it proceeds
// anyway, and such members are locked out.
func (m *Manager) finishRotation(ctx context.Context) error {
	if ca := m.vault.Authority(); ca != nil && !ca.Apart() {
		if behind := m.membersWithoutCA(ctx, ca.Hash); len(behind) > 0 {
			return setting.Errorf("%w: cannot finish the CA rotation because of these nodes: %s: no certificate from the new CA yet; wait a minute, or restart those nodes with %s and a new join token from this server", client.ErrConflict, report.List(behind), setting.JoinToken)
		}
	}
	retired, err := m.vault.Finish()
	switch {
	case errors.Is(err, trust.ErrSucceeding):
		return fmt.Errorf("%w: %w; retry in a minute. If every server with the new CA is lost, start again with 'meshkv ca rotate --renew'", client.ErrConflict, err)
	case err != nil:
		return err
	case !retired:
		return fmt.Errorf("%w: no CA rotation is in progress; start one with 'meshkv ca rotate --renew'", client.ErrConflict)
	}
	m.cluster.Logger.Info("retired the previous CA")
	return nil
}

// membersWithoutCA returns the sorted names of the live members that do not present a
// certificate from ca, including those that cannot be reached.
func (m *Manager) membersWithoutCA(ctx context.Context, ca trust.KeyHash) (names []string) {
	var mu sync.Mutex // protects names
	probes := fanout.New(maxCertificateProbes)
	for _, member := range m.cluster.Directory.View().Monitored {
		if member.Self || !member.Alive() {
			continue
		}
		probes.Go(func() {
			if peer, err := m.cluster.Mesh.Certificate(ctx, member.Name); err != nil || peer.Authority != ca {
				mu.Lock()
				names = append(names, member.Name)
				mu.Unlock()
			}
		})
	}
	probes.Wait()
	slices.Sort(names)
	return names
}
