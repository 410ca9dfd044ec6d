package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/packaged"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/node"
)

const (
	// addressTimeout is how long an agent waits for the machine to get its address.
	addressTimeout = 2 * time.Minute
	// addressRetryInterval is the shortest pause between two attempts to start.
	addressRetryInterval = time.Second
)

// openPatiently calls open, which binds the agent's addresses and starts its node. It
// retries while the machine lacks an address, as it may after a boot, and reports each
// wait to systemd.
//
// The first start of an agent outside systemd is not retried, because a mistyped
// address is then more likely than a late one.
func (a *Agent) openPatiently(ctx context.Context, o Options, open func() error) error {
	s := &a.settings
	_, supervised := o.LookupEnv("NOTIFY_SOCKET")
	patient := supervised || HasNode(s.DataDir)
	deadline := time.Now().Add(addressTimeout)
	for first := true; ; first = false {
		if status := s.EnrollmentStatus(); status != "" {
			notifyStatus(status)
		}
		began := time.Now()
		err := open()
		if err == nil {
			notifyStatus("")
			return nil
		}
		if !patient || !lacksAddress(err) || time.Now().After(deadline) {
			if supervised {
				return withSandboxAdvice(err, s.DataDir)
			}
			return err
		}
		if first {
			a.log.Warn("waiting for a network address", "for", addressTimeout, "err", err)
		}
		notifyStatus("waiting for a network address: " + err.Error())
		// Each attempt loads the node's data, so a large node pauses for longer.
		if err := wait.Sleep(ctx, max(addressRetryInterval, time.Since(began))); err != nil {
			return err
		}
	}
}

// lacksAddress reports whether err can go away when the machine's network comes up.
func lacksAddress(err error) bool {
	return errors.Is(err, mesh.ErrNoAddress) || errors.Is(err, errNoInterfaceAddr) || oserr.Is(err, syscall.EADDRNOTAVAIL) || errors.As(err, new(*net.DNSError))
}

// withSandboxAdvice adds the fix to an error that the unit's sandbox may have caused.
func withSandboxAdvice(err error, dataDir string) error {
	var op *net.OpError
	switch denied := errors.Is(err, fs.ErrPermission); {
	case errors.Is(err, node.ErrDataDir) && dataDir != packaged.StateDir && (denied || oserr.Is(err, syscall.EROFS)):
		return usererr.Advised(fmt.Errorf("%w; or, under systemd, %s", err, packaged.DataDirAdvice(dataDir)))
	case denied && errors.As(err, &op) && op.Op == "listen":
		return usererr.Advised(fmt.Errorf("%w; for a port below 1024 under systemd, %s", err, packaged.PortAdvice))
	}
	return err
}

// HasNode reports whether a node has used dir as its data directory.
func HasNode(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "lock"))
	return dir != "" && err == nil
}

// LacksCertificate reports whether dir is the data directory of a node that has no certificate.
// It returns false if the caller may not look.
func LacksCertificate(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, securityDir, "node.pem"))
	return HasNode(dir) && errors.Is(err, fs.ErrNotExist)
}

// checkStillEnrolled keeps a former member of a secured cluster from creating an empty, unsecured
// cluster, whose answers its clients would trust. See [Options.Enrolled].
func (s *Settings) checkStillEnrolled(enrolled bool) error {
	if !enrolled || s.Durability == "memory" || s.Insecure || s.secured() {
		return nil
	}
	if _, err := os.Stat(filepath.Join(s.DataDir, securityDir, "node.pem")); !errors.Is(err, fs.ErrNotExist) {
		return nil // the node reports a directory that it cannot read
	}
	return usererr.Usagef("the agent cannot start: this host was a member of a secured cluster, but %s has no certificate; mount its disk, and run 'systemctl start meshkv'. "+
		"If the data is lost, run 'meshkv join' with a token from 'meshkv join-token' (add --server for a server). "+
		"If no node is left, run 'meshkv init --authority FILE' on one host, and restore a backup. "+
		"If only ordinary nodes are left, add join = [\"NODE\"] to /etc/meshkv.toml, run that 'meshkv init', run 'meshkv recover --force' in a second terminal, and restore a backup. "+
		"To run an unsecured node instead, run 'systemctl reenable meshkv', and start the service", s.DataDir)
}

// stayDownIfStartable turns the refusal of [Settings.checkStillEnrolled] into a conflict, after which
// systemd does not restart the agent. A restart after "systemctl disable" would create an unsecured
// cluster. An agent that has other errors too is restarted as usual, and so finds a disk that is mounted late.
func (o Options) stayDownIfStartable(ctx context.Context, validated *Settings, refusal error) error {
	if _, errs := Check(ctx, o, ""); len(errs) > 0 {
		return refusal
	}
	if validated.checkStillEnrolled(o.Enrolled) == nil {
		return refusal // the disk was mounted during Check, so a restart will succeed
	}
	return usererr.Advised(&usererr.Error{Text: refusal.Error(), Cause: client.ErrConflict})
}

// EnrollmentStatus describes what an agent with a join token waits for at its first start. It
// omits the secret token. It is empty if there is no token, or if the node has a certificate.
func (s *Settings) EnrollmentStatus() string {
	var hosts []string
	for _, join := range s.Join {
		if _, host, ok := strings.Cut(join, "@"); ok {
			hosts = append(hosts, host)
		}
	}
	if len(hosts) == 0 || s.hasCertificate() {
		return ""
	}
	return "waiting for " + strings.Join(hosts, ", ") + " to enroll this node"
}

// notifyStatus sets the text that "systemctl status" shows.
func notifyStatus(text string) { notifySystemd("STATUS=" + display.OneLine(text)) }

// nodeError converts an error of package node. The result names CLI flags instead of Go
// fields, has advice for the command line, and is a usage error if the configuration is invalid.
func nodeError(err error) error {
	err = setting.ForCLI(err)
	if errors.Is(err, node.ErrConfig) || errors.Is(err, node.ErrOtherCluster) {
		return usererr.Usagef("%w", err)
	}
	if errors.Is(err, node.ErrWrongCluster) {
		return usererr.WithFix(err, "check the host after the @; if it is correct, run 'meshkv join-token' on that host")
	}
	return err
}
