package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/meshkv/meshkv/trust"
)

const (
	coreGroup = "api/v1"
	appsGroup = "apis/apps/v1"

	authorityKey = "authority.pem" // in the Secret RELEASE
	tokenKey     = "token"         // in the Secret RELEASE-join
	dataDirKey   = "dataDir"       // in the ConfigMap RELEASE-agent

	// dataDirAnnotation marks a DaemonSet whose pods read their data directory from the ConfigMap.
	dataDirAnnotation = "meshkv/data-dir-from"
	// agentVolume is where the agents mount their host directory.
	agentVolume = "/data"
)

// A Setup creates the parts of an installation that must differ between installations and
// stay the same across upgrades, which a template cannot do. Its methods never replace or
// delete anything, so they can run at every upgrade.
type Setup struct {
	API     *API
	Release string    // the name of the Helm release
	Out     io.Writer // receives a line for each result
}

type metadata struct {
	UID         string
	Generation  int
	Created     time.Time `json:"creationTimestamp"`
	Deleted     time.Time `json:"deletionTimestamp"`
	Annotations map[string]string
}

// CreateSecrets creates the Secrets with the CA and the agents' join token, unless they exist.
func (s Setup) CreateSecrets(ctx context.Context, now time.Time) error {
	joinSecret := s.Release + "-join"
	// Read in the reverse order of creation, in case another Job is running.
	_, hasToken, err := s.readSecret(ctx, joinSecret)
	if err != nil {
		return err
	}
	data, hasCA, err := s.readSecret(ctx, s.Release)
	var ca *trust.Authority
	switch {
	case err != nil:
		return err
	case hasToken && hasCA:
		fmt.Fprintf(s.Out, "kept the Secrets %s and %s\n", s.Release, joinSecret)
		return nil
	case hasToken:
		return fmt.Errorf("the Secret %[1]s exists, but the Secret %[2]s with its CA does not; create %[2]s from the cluster's %[3]s, or delete %[1]s to start a new cluster",
			joinSecret, s.Release, authorityKey)
	case hasCA:
		if ca, err = trust.ParseAuthority(data[authorityKey]); err != nil {
			return fmt.Errorf("the key %s of the Secret %s: %w; correct it, or choose another release name", authorityKey, s.Release, err)
		}
	default:
		if ca, err = s.createCA(ctx, now); err != nil {
			return err
		}
	}
	token, err := ca.JoinToken(trust.JoinToken{Kind: trust.Member}, now)
	if err != nil {
		return err
	}
	return s.createSecret(ctx, joinSecret, tokenKey, []byte(token.Text()))
}

func (s Setup) createCA(ctx context.Context, now time.Time) (*trust.Authority, error) {
	if err := trust.CheckClock(now); err != nil {
		return nil, err
	}
	if err := s.checkNoCluster(ctx); err != nil {
		return nil, err
	}
	ca, err := trust.NewAuthority(trust.ClusterID(rand.Uint32()), now)
	if err != nil {
		return nil, err
	}
	text, err := ca.Encode()
	if err != nil {
		return nil, err
	}
	return ca, s.createSecret(ctx, s.Release, authorityKey, text)
}

// checkNoCluster returns an error if the servers seem to belong to a cluster already. They would
// refuse to start with a new CA.
func (s Setup) checkNoCluster(ctx context.Context) error {
	var claim, servers struct {
		Metadata metadata
		Status   struct {
			Phase         string
			ReadyReplicas int
		}
	}
	// The StatefulSet creates the claim, so read them in the reverse order.
	claimName := "data-" + s.Release + "-0"
	if err := s.API.do(ctx, http.MethodGet, coreGroup, "persistentvolumeclaims/"+claimName, nil, &claim); err != nil && !errors.Is(err, errNotFound) {
		return err
	}
	err := s.API.do(ctx, http.MethodGet, appsGroup, "statefulsets/"+s.Release, nil, &servers)
	if err != nil && !errors.Is(err, errNotFound) {
		return err
	}
	hasVolume := claim.Status.Phase == "Bound" && claim.Metadata.Deleted.IsZero()
	inherited := err != nil || claim.Metadata.Created.Before(servers.Metadata.Created)
	switch {
	case servers.Status.ReadyReplicas > 0:
		return fmt.Errorf("the servers are running, but the Secret %s with their CA is missing; run 'meshkv ca export > %s' for a server's pod, and create the Secret from that file", s.Release, authorityKey)
	case hasVolume && inherited:
		return fmt.Errorf("the claim %s is older than this installation, but the Secret %s with its CA is missing; create the Secret from the cluster's %s, or uninstall and delete the claims to start an empty cluster",
			claimName, s.Release, authorityKey)
	}
	return nil
}

func (s Setup) readSecret(ctx context.Context, name string) (data map[string][]byte, found bool, err error) {
	var secret struct{ Data map[string][]byte }
	err = s.API.do(ctx, http.MethodGet, coreGroup, "secrets/"+name, nil, &secret)
	if errors.Is(err, errNotFound) {
		return nil, false, nil
	}
	return secret.Data, err == nil, err
}

// createSecret creates a Secret without an owner. Like the servers' volumes, which are
// useless without it, it outlives the installation.
func (s Setup) createSecret(ctx context.Context, name, key string, value []byte) error {
	secret := map[string]any{"metadata": map[string]string{"name": name}, "data": map[string][]byte{key: value}}
	if err := s.API.do(ctx, http.MethodPost, coreGroup, "secrets", secret, nil); err != nil {
		return err
	}
	fmt.Fprintln(s.Out, "created the Secret", name)
	return nil
}

// ChooseDataDir stores the agents' data directory in their ConfigMap, unless it is set.
//
// The host directory outlives an installation, and releases of the same name in all namespaces
// share it. The ConfigMap exists exactly as long as the installation, so its UID names a
// subdirectory that no other installation uses.
func (s Setup) ChooseDataDir(ctx context.Context) error {
	path := "configmaps/" + s.Release + "-agent"
	var config struct {
		Metadata metadata
		Data     map[string]string
	}
	if err := s.API.do(ctx, http.MethodGet, coreGroup, path, nil, &config); err != nil {
		return err
	}
	dir := config.Data[dataDirKey]
	if dir == "" {
		upgraded, err := s.agentsRanBefore(ctx, config.Metadata.Created)
		if err != nil {
			return err
		}
		if dir = agentVolume; !upgraded {
			dir += "/" + s.API.namespace + "-" + config.Metadata.UID
		}
		if err := s.API.do(ctx, http.MethodPatch, coreGroup, path, map[string]any{"data": map[string]string{dataDirKey: dir}}, nil); err != nil {
			return err
		}
	}
	fmt.Fprintln(s.Out, "the agents' data directory is", dir)
	return nil
}

// agentsRanBefore reports whether the agents ran before their ConfigMap was created, as in an
// installation of version 0.4. Their data is then in the host directory itself.
func (s Setup) agentsRanBefore(ctx context.Context, configCreated time.Time) (bool, error) {
	var agents struct{ Metadata metadata }
	err := s.API.do(ctx, http.MethodGet, appsGroup, "daemonsets/"+s.Release+"-agent", nil, &agents)
	if errors.Is(err, errNotFound) {
		return false, nil
	}
	// "kubectl apply" may create a new DaemonSet first. Its pods then wait for the ConfigMap.
	waiting := agents.Metadata.Generation == 1 && agents.Metadata.Annotations[dataDirAnnotation] != ""
	return agents.Metadata.Created.Before(configCreated) && !waiting, err
}
