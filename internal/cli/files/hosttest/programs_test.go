//go:build linux && integration

package hosttest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

const asNobody = "setpriv --reuid 65534 --regid 65534 --clear-groups"

func TestDebianNginx(t *testing.T) {
	requireRoot(t)
	if _, err := os.Readlink("/etc/nginx/sites-enabled/default"); err != nil {
		t.Skip("SKIPPED, NOT TESTED: Debian's nginx is missing; .ci/tools installs it")
	}
	s := newSite(t, "nginx", "openssl", "setpriv")
	newKey := func(dir, name string) {
		s.sh("cd " + dir + "; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.crt -subj /CN=" + name)
	}
	s.sh("cp -a /etc/nginx/. live; mkdir log lib www; echo welcome >www/index.html")
	for from, to := range map[string]string{"live": "/etc/nginx", "log": "/var/log/nginx", "lib": "/var/lib/nginx", "www": "/var/www/html"} {
		must(t, syscall.Mount(filepath.Join(s.dir, from), to, "", syscall.MS_BIND, ""))
		t.Cleanup(func() { must(t, syscall.Unmount(to, syscall.MNT_DETACH)) })
	}
	newKey("live", "first")
	s.write("live/conf.d/tls.conf", "server { listen 443 ssl; ssl_certificate /etc/nginx/tls.crt; ssl_certificate_key /etc/nginx/tls.key; return 200; }")
	s.write("live/conf.d/log.conf", "access_log /etc/nginx/logs/access.log;")                   // "nginx -t" opens it for writing
	s.sh("cp -a live/. src; cp -a live second; chown www-data live/tls.key; rm src/mime.types") // the host keeps a file of its own
	s.sh("mkdir live/logs")
	s.start("nginx", "-g", "daemon off;")
	s.await("CN=first", get("https://127.0.0.1/"))
	s.repeat("requests", func() error {
		_, err := get("http://127.0.0.1/")()
		return err
	})
	s.repeat("searches for the key", func() error {
		out, _ := exec.Command("/bin/sh", "-c", asNobody+` grep -rsl -e 'PRIVATE KEY' -e 'worker_processes' "$0/live" "$0/state"`, s.dir).Output()
		if string(out) != s.dir+"/live/nginx.conf\n" {
			return fmt.Errorf("another user has found %q", out)
		}
		return nil
	})
	s.sync("", "web-1", "/etc/nginx", "--check", "nginx -t", "--reload", "nginx -s reload")
	s.sync("", "web-2", s.dir+"/second")
	must(t, s.push("--stages", "1,100%"))
	s.sh("diff -r --no-dereference -x mime.types -x logs src live; cmp src/tls.key state/nginx-*/originals/*/tls.key")

	s.sh("echo 'retrun 200;' >>src/sites-available/default")
	if err := s.push("--stages", "1,100%"); !strings.Contains(fmt.Sprint(err), `stage 1: it failed on web-1: the check failed`) {
		t.Fatalf("the push with a syntax error returned %v", err)
	}
	s.sh("if grep -r retrun live second; then false; fi; sed -i /retrun/d src/sites-available/default")

	newKey("src", "renewed")
	must(t, s.push("--stages", "1,100%"))
	s.await("CN=renewed", get("https://127.0.0.1/"))
	if got := s.sh("stat -c '%a %U' live/tls.key"); got != "600 www-data" {
		t.Errorf("the key has %s", got)
	}
}

func TestTraefikAndPrometheusFollowEveryPush(t *testing.T) {
	s := newSite(t, "traefik", "prometheus")
	s.sync("", "web", s.dir+"/live", "--metrics-addr", "127.0.0.1:7952")
	s.write("prometheus.yml", `scrape_configs: [{job_name: pushed, scrape_interval: 1s, file_sd_configs: [{files: [live/*.json], refresh_interval: 1h}]}]`)
	s.start("prometheus", "--config.file", s.dir+"/prometheus.yml", "--storage.tsdb.path", s.dir+"/tsdb", "--web.listen-address", "127.0.0.1:9090")
	s.start("traefik", "--entrypoints.web.address=127.0.0.1:8000", "--ping.entrypoint=web", "--providers.file.directory="+s.dir+"/live", "--global.checknewversion=false")
	s.await("OK", get("http://127.0.0.1:8000/ping"))
	s.await("Ready", get("http://127.0.0.1:9090/-/ready"))
	for i := range 20 {
		version := fmt.Sprintf("push-%02d", i)
		s.write("src/routes.yml", "http: {routers: {r: {rule: 'Path(`/"+version+"`)', service: ping@internal}}}")
		s.write("src/targets.json", `[{"targets": ["127.0.0.1:7952"], "labels": {"version": "`+version+`"}}]`)
		must(t, s.push())
		s.await("OK", get("http://127.0.0.1:8000/"+version))
		s.await(version, get("http://127.0.0.1:9090/api/v1/targets"))
	}
	s.await(`"20"]`, get("http://127.0.0.1:9090/api/v1/query?query=meshkv_files_applied_total"))
}

func TestCheckWithoutPrivileges(t *testing.T) {
	requireRoot(t)
	for name, wrapper := range map[string]string{"user": asNobody, "sandbox": "setpriv --bounding-set -sys_admin"} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, "setpriv", "unshare")
			s.sh("mkdir live/own; echo local >live/own/file; echo good >live/a; ln -s $PWD/live/a live/own/link; chown -R 65534:65534 live state")
			hasNamespaces := exec.Command("/bin/sh", "-c", wrapper+" unshare -rm true").Run() == nil && name == "user"
			check := "grep good own/link && grep local own/file"
			if hasNamespaces {
				check = "cd " + s.dir + "/live && grep 'CapEff:.0*$' /proc/self/status && " + check
			}
			d := s.sync(wrapper, "web", s.dir+"/live", "--check", check)
			if warned := strings.Contains(d.Tail(), "cannot see the candidate"); warned == hasNamespaces {
				t.Errorf("namespaces are available: %v; the log is %s", hasNamespaces, d.Tail())
			}
			s.write("src/a", "bad")
			if err := s.push(); !strings.Contains(fmt.Sprint(err), "the check failed") {
				t.Errorf("the bad push returned %v", err)
			}
			s.sh("echo good again >src/a; mkdir -m 750 src/new; install -m 640 src/a src/new/b")
			must(t, s.push())
			if got := s.sh("stat -c '%a %u' live/new live/new/b"); got != "750 65534\n640 65534" {
				t.Errorf("got %q", got)
			}
		})
	}
}

func TestCheckCannotChangeTheHostsFiles(t *testing.T) {
	requireRoot(t)
	for name, wrapper := range map[string]string{"root": "", "user": asNobody} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, "setpriv", "unshare")
			if err := exec.Command("/bin/sh", "-c", wrapper+" unshare -rm true").Run(); err != nil {
				t.Skip("SKIPPED, NOT TESTED: no mount namespace:", err)
			}
			s.sh("mkdir live/latin1-\xe9")
			s.sh("mkdir live/large; truncate -s 1G live/large/file; echo own | tee live/own live/large/own src/a; chown -R 65534:65534 live state")
			s.sync(wrapper, "web", s.dir+"/live", "--check", "echo check >own && grep own large/own && echo check >large/own")
			if err := s.push(); !strings.Contains(fmt.Sprint(err), "large/own: Read-only file system; these paths were read-only") {
				t.Errorf("the push returned %v", err)
			}
			if got := s.sh("cat live/own live/large/own"); got != "own\nown" {
				t.Errorf("the host's files have %q", got)
			}
			s.sh("mv live/large large; ln -s ../large live/large") // as the error advises
			must(t, s.push())
		})
	}
}
