package security

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/vault"
)

// Options holds the parts of node.Config that concern security. See there for details.
type Options struct {
	Name          string   // name of the node; may be empty for NewPlan
	DataDir       string   // empty if the node persists nothing
	IdentityPath  string   // file in DataDir in which the mesh stores the cluster ID
	Bind          string   // listen address of the mesh
	Join          []string // addresses of other nodes; NewPlan also accepts TOKEN@HOST
	Init          bool     // create a CA unless the node has a certificate
	AuthorityFile string   // file with the key and certificate of an existing CA
	First         bool     // a new node with AuthorityFile creates the first Raft group, as with Init
	MustEnroll    bool     // a failed enrollment is an error even if the stored certificate is usable
	CertNames     []string // additional host names for a server's certificate
	Server        bool     // the node is configured as a server
	Permissive    bool     // the node also accepts unencrypted connections
	// Archive, if not nil, means that the node has left its cluster, and may start over with a
	// join token. It moves the contents of DataDir aside.
	Archive func() error

	CertAddr      netip.Addr // additional IP address for the certificate of a plain member
	AllowCertAddr bool       // this server grants the CertAddr of other nodes

	SharedNames      []string // host names that this node asks for in its certificate
	AllowSharedNames []string // the SharedNames of other nodes that this server grants

	Network mesh.Network     // nil means the machine's network
	Now     func() time.Time // the node's wall clock
	Logger  *slog.Logger     // required by Plan.Open only
}

// A Method is how a node obtains its certificate at startup.
type Method int

// The methods.
const (
	MethodNone   Method = iota // the node is not secured
	MethodStored               // reuse the certificate in the data directory
	MethodInit                 // create a CA, and with it a new cluster
	MethodSign                 // sign a certificate locally with the key of an existing CA
	MethodEnroll               // request a certificate from a server with a join token
)

// A Plan describes how a starting node will obtain its certificate. It is made before the
// node locks its data directory or listens on any address.
type Plan struct {
	Method Method
	// Seeds is Options.Join with the join tokens removed from the addresses.
	Seeds []string

	dir        string           // Options.DataDir
	stored     *vault.Vault     // credentials in dir; nil if there are none
	authority  *trust.Authority // CA to sign with; nil if the node has none
	token      trust.JoinToken  // zero if Options.Join has none
	tokenHosts []string         // the HOST parts of TOKEN@HOST, with ports
	optional   bool             // the stored certificate is usable although Method is MethodEnroll
	startsOver bool             // the contents of dir must be archived before the new certificate is stored
}

// NewPlan chooses how the node obtains its certificate. It changes nothing on disk. Along
// with an error it returns the incomplete plan, so that a configuration check can continue.
func NewPlan(ctx context.Context, o Options) (*Plan, error) {
	p := &Plan{Seeds: o.Join, dir: o.DataDir}
	if err := p.parseJoin(o.Join); err != nil {
		return p, err
	}
	if o.AuthorityFile != "" {
		text, err := textfile.ReadFile(o.AuthorityFile)
		if err == nil {
			p.authority, err = trust.ParseAuthority(text)
		}
		if err != nil {
			return p, fmt.Errorf("%w: authority %s: cannot load this CA file: %w", report.ErrConfig, o.AuthorityFile, err)
		}
	}
	var err error
	if p.stored, err = vault.OpenReadOnly(p.dir, o.Now); err != nil && !errors.Is(err, vault.ErrNone) {
		return p, identityError(p.dir, err)
	}
	p.Method, err = p.decide(o)
	if errors.Is(err, ErrOtherCluster) && p.authority == nil && p.tokenIsOfSuccessor(ctx, o) {
		p.Method, err = MethodEnroll, nil
	}
	if o.Archive != nil && p.tokenSupersedesStored(err) {
		p.stored, p.startsOver = nil, true
		p.Method, err = p.decide(o)
	}
	if err != nil {
		return p, err
	}
	return p, p.validate(o)
}

// withTokenFix attaches advice to an error of [trust.ParseJoinToken].
func withTokenFix(err error) error {
	if err != trust.ErrToken { // an error that wraps it has its own advice
		return err
	}
	return usererr.WithFix(err, "copy the whole command that 'meshkv join-token' prints on a server")
}

// identityError explains why the node's identity could not be loaded from dir.
func identityError(dir string, err error) error {
	switch info, statErr := os.Stat(dir); {
	case statErr == nil && !info.IsDir():
		return setting.Errorf("%w: %s is a file: choose a directory (%s)", report.ErrDataDir, dir, setting.DataDir)
	case errors.Is(statErr, syscall.ENOTDIR):
		return setting.Errorf("%w: a parent of %s is a file: choose a directory (%s)", report.ErrDataDir, dir, setting.DataDir)
	case errors.Is(err, fs.ErrPermission): // the identity is probably intact, so it must stay
		return usererr.Advised(setting.Errorf("%w: cannot load the identity of the node: %w; give this user access, or choose another %s", report.ErrDataDir, err, setting.DataDir))
	}
	return usererr.Advised(setting.Errorf("%w: cannot load the identity of the node: %w; choose another %s, or move its directory 'security' aside and join again", report.ErrDataDir, err, setting.DataDir))
}

// tokenSupersedesStored reports whether the join token is for another cluster than the stored
// certificate, or would turn a server into an ordinary node. err is the error of decide.
func (p *Plan) tokenSupersedesStored(err error) bool {
	if p.stored == nil || !p.hasToken() || p.authority != nil {
		return false
	}
	demotes := p.stored.ID().Kind == trust.Server && p.token.Kind != trust.Server
	return errors.Is(err, ErrOtherCluster) || err == nil && demotes
}

// PlanWith returns a plan that reuses the credentials of a node that has just stopped.
func PlanWith(v *vault.Vault) *Plan { return &Plan{Method: MethodStored, stored: v} }

// HasCredentials reports whether the node has a stored certificate or a join token.
func (p *Plan) HasCredentials() bool { return p.stored != nil || p.hasToken() }

func (p *Plan) hasToken() bool { return p.token.Text() != "" }

// Stored returns the credentials in the data directory, or nil if there are none.
func (p *Plan) Stored() *vault.Vault { return p.stored }

// StoredName returns the node name in the stored certificate, or "" if there is none.
func (p *Plan) StoredName() string {
	if p.stored == nil {
		return ""
	}
	return p.stored.ID().Name
}

// IsServer reports whether the plan results in a server certificate.
func (p *Plan) IsServer() bool { return p.Method != MethodNone && p.kind(p.Method) == trust.Server }

// kind returns the kind of certificate that the node would get with method m.
func (p *Plan) kind(m Method) trust.Kind {
	switch m {
	case MethodStored:
		return p.stored.ID().Kind
	case MethodEnroll:
		return p.token.Kind
	}
	return trust.Server
}

// CheckToken returns an error if the plan relies on a join token that has expired.
func (p *Plan) CheckToken(now time.Time) error {
	if expiry := p.token.Made.Add(p.token.Life); p.Method == MethodEnroll && p.token.Life > 0 && now.After(expiry) {
		return fmt.Errorf("%w: the join token expired on %s; %s", report.ErrConfig, expiry.UTC().Format(time.RFC3339), tokenAdvice)
	}
	return nil
}

// parseJoin splits the join addresses into the join token and the seeds. Its errors never
// quote an address, because it may contain a secret token.
func (p *Plan) parseJoin(addrs []string) error {
	var seeds []string
	for _, addr := range addrs {
		text, host, ok := strings.Cut(addr, "@")
		if !ok {
			if strings.HasPrefix(addr, "mkvj_") || strings.HasPrefix(addr, "mkvs_") {
				return fmt.Errorf("%w: the join token needs the address of a node: TOKEN@HOST", report.ErrConfig)
			}
			if strings.HasPrefix(addr, "mkvt_") { // as a seed, the secret would be logged
				_, err := trust.ParseJoinToken(addr)
				return fmt.Errorf("%w: join: %w", report.ErrConfig, withTokenFix(err))
			}
			if p.hasToken() { // TOKEN@HOST,HOST was split at the comma
				p.tokenHosts = append(p.tokenHosts, peers.WithPort(addr, peers.MeshPort))
			} else {
				seeds = append(seeds, addr)
			}
			continue
		}
		token, err := trust.ParseJoinToken(text)
		if err != nil {
			return fmt.Errorf("%w: join TOKEN@HOST: %w", report.ErrConfig, withTokenFix(err))
		}
		if host == "" {
			return fmt.Errorf("%w: join TOKEN@HOST: the address of a node is missing after the @", report.ErrConfig)
		}
		if p.hasToken() && p.token.Text() != token.Text() {
			return fmt.Errorf("%w: two different join tokens were given; use only one", report.ErrConfig)
		}
		p.token = token
		p.tokenHosts = append(p.tokenHosts, peers.WithPort(host, peers.MeshPort))
	}
	p.Seeds = append(seeds, p.tokenHosts...)
	return nil
}

// decide chooses the method. It rejects Options.Server for a node that would get only a
// member certificate.
func (p *Plan) decide(o Options) (Method, error) {
	m, err := p.choose(o)
	if m != MethodNone && o.Server && p.kind(m) != trust.Server {
		return MethodNone, setting.Errorf("%w: %s: this node joins or has joined as a plain member; use a join token for servers, which 'meshkv join-token --server' prints on a server", report.ErrConfig, setting.Server)
	}
	return m, err
}

// choose returns the method that follows from the options and the available credentials.
func (p *Plan) choose(o Options) (Method, error) {
	switch {
	case o.Init && p.hasToken():
		return MethodNone, setting.Errorf("%w: %s creates a cluster, and %s joins one; use only one of them", report.ErrConfig, setting.Init, setting.JoinToken)
	case o.Init && p.authority != nil:
		return MethodNone, setting.Errorf("%w: %s creates a CA, and %s provides an existing one; use only one of them", report.ErrConfig, setting.Init, setting.Authority)
	case p.hasToken() && p.authority != nil && p.token.Authority != p.authority.Hash:
		return MethodNone, setting.Errorf("%w: the CA file and the join token belong to different clusters: %s is %w", report.ErrConfig, setting.Authority, ErrWrongCluster)
	case p.stored != nil:
		return p.chooseOnRestart(o)
	case p.authority != nil:
		return MethodSign, nil
	case p.hasToken():
		return MethodEnroll, nil
	case o.Init:
		return MethodInit, nil
	}
	return MethodNone, nil
}

// chooseOnRestart returns the method for a node whose data directory has a certificate.
func (p *Plan) chooseOnRestart(o Options) (Method, error) {
	id, now := p.stored.ID(), p.stored.Now()
	if p.hasToken() && !p.isClusterCA(p.token.Authority) || p.authority != nil && !p.isClusterCA(p.authority.Hash) {
		return MethodNone, setting.Errorf("%w %v, not to the cluster of the join token or CA; to join, either run 'meshkv leave' first "+
			"(on a cluster's last server, 'meshkv leave --force', which gives up its strong keyspaces), or stop the node and move all of %s aside, or choose another %s", ErrOtherCluster, id.Cluster, p.dir, setting.DataDir)
	}
	name, replaced := cmp.Or(o.Name, id.Name), p.hasReplacementCA()
	var unusable error // why the stored certificate cannot be used
	switch expired := !now.Before(p.stored.Identity().Expires); {
	case name != id.Name:
		unusable = fmt.Errorf("%w: the certificate in this directory is for the node %s, not for %s", report.ErrConfig, id.Name, name)
	case p.stored.Revoked():
		unusable = fmt.Errorf("%w: %s was revoked", ErrNotAdmitted, id.Name)
	case expired && p.stored.Authority() != nil:
		p.authority = p.newerAuthority()
		return MethodSign, nil
	case expired:
		unusable = fmt.Errorf("%w: certificate expired on %s", ErrNotAdmitted, p.stored.Identity().Expires.UTC().Format(time.DateOnly))
	}
	member := id.Kind != trust.Server
	switch {
	case p.authority != nil && !p.stored.Revoked() && (member || unusable != nil || replaced): // a revoked name needs a join token
		return MethodSign, nil
	case p.hasToken() && (unusable != nil || replaced || member && p.token.Kind == trust.Server):
		return MethodEnroll, nil
	case unusable != nil:
		return MethodNone, setting.Errorf("%w: join again with %s; %s", unusable, setting.JoinToken, tokenAdvice)
	case p.hasToken() && p.token.Kind == id.Kind && !p.stored.Identity().Knows(p.token.Authority):
		// A renewal cannot reach the token's newer CA if the old one is retired, or if two rotations overlap.
		p.optional = true
		return MethodEnroll, nil
	}
	return MethodStored, nil
}

// isClusterCA reports whether ca is a current or former CA of the cluster that issued the
// stored certificate.
func (p *Plan) isClusterCA(ca trust.KeyHash) (known bool) {
	own := p.stored.Identity()
	if own.Knows(ca) || p.authority != nil && slices.ContainsFunc(p.authority.Chain(), own.Authority().Equal) {
		return true
	}
	p.stored.Trust(func(s *trust.Store) {
		for _, a := range s.Authorities() {
			known = known || trust.HashOf(a) == ca
		}
	})
	return known
}

// hasReplacementCA reports whether the stored certificate is from a compromised CA, and the
// configured CA or join token is from the CA that replaced it.
func (p *Plan) hasReplacementCA() (replaced bool) {
	own := p.stored.Identity()
	if p.authority != nil {
		return p.authority.Apart() && !own.Knows(p.authority.Hash)
	}
	p.stored.Trust(func(s *trust.Store) { replaced = s.Replaced(trust.HashOf(own.Authority())) })
	return replaced && p.hasToken() && !own.Knows(p.token.Authority)
}

// newerAuthority returns the CA with which a server whose certificate has expired signs a
// new one. Options.AuthorityFile may be older than the CA in the data directory.
func (p *Plan) newerAuthority() *trust.Authority {
	stored, given := p.stored.Authority(), p.authority
	if given == nil || p.stored.Identity().Knows(given.Hash) && !given.Extends(stored.Certificate()) {
		return stored
	}
	return given
}

// validate rejects a clock or options with which the chosen method would issue an unusable
// certificate.
func (p *Plan) validate(o Options) error {
	if err := trust.CheckNames(o.CertNames); err != nil {
		return fmt.Errorf("%w: cert-names: %w", report.ErrConfig, err)
	}
	if len(o.CertNames) > 0 && !p.IsServer() {
		return setting.Errorf("%w: %s is for servers of a secured cluster; other nodes get their names from 'meshkv join-token --dns NAME'", report.ErrConfig, setting.CertNames)
	}
	if o.CertAddr.IsValid() && (p.Method == MethodNone || p.IsServer()) {
		return setting.Errorf("%w: %s is only for nodes of a secured cluster that are not servers; remove it", report.ErrConfig, setting.CertAddr)
	}
	switch p.Method {
	case MethodInit:
		if err := trust.CheckClock(o.Now()); err != nil {
			return fmt.Errorf("%w: create the cluster's CA: %w", report.ErrConfig, err)
		}
	case MethodSign:
		return p.prepareAuthority(o.Now())
	}
	return nil
}

// prepareAuthority checks that p.authority can sign a certificate that is valid now. If
// the CA certificate is self-signed and has expired, it is reissued. Older versions
// could create such a certificate on a machine whose clock read 1970.
func (p *Plan) prepareAuthority(now time.Time) (err error) {
	if err := p.authority.CheckClock(now); err != nil {
		return fmt.Errorf("%w: sign this server's certificate: %w", report.ErrConfig, err)
	}
	if now.Before(p.authority.Certificate().NotAfter) {
		return nil
	}
	if p.authority, err = p.authority.Reissue(now); err != nil {
		return err
	}
	if expiry := p.authority.Certificate().NotAfter; !now.Before(expiry) {
		return setting.Errorf("%w: the CA certificate expired on %s; check the clock, or renew the certificate with 'meshkv ca extend' and pass the new file as %s",
			ErrNotAdmitted, expiry.UTC().Format(time.DateOnly), setting.Authority)
	}
	return nil
}

// mayKeepStored reports whether the node starts even if its enrollment fails.
func (p *Plan) mayKeepStored(o Options) bool { return p.optional && !o.MustEnroll }

// execute obtains the certificate. It returns a nil vault for MethodNone.
func (p *Plan) execute(ctx context.Context, o Options) (v *vault.Vault, err error) {
	switch p.Method {
	case MethodStored:
		if v = p.stored; p.dir != "" { // read it again, now that the directory is locked
			v, err = vault.Open(p.dir, o.Now)
		}
		if err == nil && p.authority != nil && p.IsServer() {
			err = v.Extend(p.authority)
		}
	case MethodInit:
		if err := o.checkNoCluster(ctx); err != nil {
			return nil, err
		}
		v, err = createCA(o)
	case MethodSign:
		sign := vault.Found
		if o.First && p.stored == nil {
			sign = vault.BeginWith
		}
		v, err = sign(p.dir, p.authority, o.Name, netip.Addr{}, o.Now)
	case MethodEnroll:
		w, enrollErr := p.enroll(ctx, o)
		if enrollErr != nil && p.mayKeepStored(o) && ctx.Err() == nil {
			o.Logger.Warn("the join token is from a newer CA, but enrolling with it has failed; starting with the stored certificate", "err", enrollErr)
			p.Method = MethodStored
			return p.execute(ctx, o)
		}
		if enrollErr != nil {
			return nil, enrollErr
		}
		if p.startsOver {
			err = o.Archive()
		}
		if err == nil {
			v, err = vault.Keep(p.dir, w, o.Now)
		}
	default:
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", report.ErrDataDir, err)
	}
	return v, nil
}
