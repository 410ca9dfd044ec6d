package consul

import (
	"slices"
	"strings"
)

// replacements lists the settings of a Consul agent for which meshkv has an equivalent. A
// member of a block is written as BLOCK.MEMBER.
var replacements = []struct{ settings, advice string }{
	{"node_name", "use --name"},
	{"node_meta", "use --node-meta"},
	{"datacenter", "use --datacenter"},
	{"data_dir", "use --data-dir, with a new directory"},
	{"server", "use --server"},
	{"bootstrap bootstrap_expect", "use --bootstrap-servers"},
	{"retry_join start_join", "use --join"},
	{"bind_addr serf_lan ports.serf_lan ports.server", "use --bind"},
	{"advertise_addr advertise_addr_ipv4 advertise_addr_ipv6", "use --advertise"},
	{"client_addr", "use --consul and --dns"},
	{"addresses.http addresses.https ports.http ports.https", "use --consul"},
	{"addresses.dns ports.dns", "use --dns"},
	{"domain", "use --dns-domain"},
	{"recursors", "use --dns-forward"},
	{"dns_config.service_ttl dns_config.node_ttl", "use --dns-ttl"},
	{"dns_config.a_record_limit dns_config.udp_answer_limit", "use --dns-max-addresses"},
	{"dns_config.only_passing", "use --dns-only-passing"},
	{"enable_script_checks enable_local_script_checks", "use --script-checks, which allows scripts only in files"},
	{"leave_on_terminate skip_leave_on_interrupt", "use --leave-on-terminate"},
	{"reconnect_timeout", "use --reap-after"},
	{"log_level", "use --log-level"},
	{"log_json", "use --log-format"},
	{"log_file log_rotate_bytes log_rotate_duration log_rotate_max_files enable_syslog syslog_facility", "meshkv logs to standard error"},
	{"ui ui_config ui_dir", `use --http, which serves the web UI; open it with "meshkv ui"`},
	{"telemetry", "use --http, which serves /metrics"},
	{"encrypt encrypt_verify_incoming encrypt_verify_outgoing tls auto_encrypt ca_file ca_path cert_file key_file " +
		"verify_incoming verify_incoming_rpc verify_incoming_https verify_outgoing verify_server_hostname",
		`use "meshkv init" and "meshkv join", which secure a cluster with its own certificates`},
	{"acl acl_datacenter acl_default_policy acl_down_policy acl_token acl_agent_token acl_master_token",
		`use "meshkv init" to secure the cluster, and "meshkv token" to grant permissions`},
	{"enable_agent_tls_for_checks", "checks use the system's CAs, so add yours there or set SSL_CERT_FILE; a client certificate needs a script check"},
	{"server_name", "set tls_server_name in each check that needs it"},
	{"watches", `run "consul watch" as a process of its own`},
}

// Replacement returns the advice that names meshkv's equivalent of a Consul agent's setting, or "" if there is none.
func Replacement(setting string) string {
	for _, r := range replacements {
		if slices.Contains(strings.Fields(r.settings), strings.ToLower(setting)) {
			return r.advice
		}
	}
	return ""
}

// namedSettings are the settings of a Consul agent whose objects may have a name or an ID.
var namedSettings = []string{"nodemeta", "segments", "watches"}

// looksLikeDefinition reports whether the value of an unknown key at the top level of a file has
// an object with a name or an ID, as every service and check has.
func looksLikeDefinition(e element) (named bool) {
	_ = eachObject(e, true, func(item element) error { // an error means that the value has another form
		named = named || slices.ContainsFunc(item.value.(object), func(m element) bool {
			return slices.Contains([]string{"name", "id", "checkid"}, fieldName(m.key))
		})
		return nil
	})
	return named && !slices.Contains(namedSettings, fieldName(e.key))
}

// explainSetting warns that a setting of the Consul agent is ignored, and names its
// replacement. It omits the value, which may be a secret.
func (f *file) explainSetting(block string, e element) {
	name, hasMembers := block+e.key, false
	if advice := Replacement(name); advice != "" {
		f.warnf(e, "ignored the Consul setting %q: %s", name, advice)
		return
	}
	for _, r := range replacements {
		for setting := range strings.FieldsSeq(r.settings) {
			hasMembers = hasMembers || strings.HasPrefix(setting, strings.ToLower(name)+".")
		}
	}
	explainMembers := func(e element) error {
		for _, m := range e.value.(object) {
			f.explainSetting(name+".", m)
		}
		return nil
	}
	if !hasMembers || eachObject(e, true, explainMembers) != nil {
		f.warnf(e, "ignored %.60q: no setting replaces it", name)
	}
}
