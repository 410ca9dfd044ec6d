//go:build integration

package consul

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/compat/internal/suite"
)

const nginxModules = "/usr/lib/nginx/modules"

// nginxConfig balances over a service that a Lua timer follows with blocking queries. Like the
// common Lua clients, it keeps the index as a number.
const nginxConfig = `
load_module ` + nginxModules + `/ndk_http_module.so;
load_module ` + nginxModules + `/ngx_http_lua_module.so;
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
  access_log off;
  client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
  init_by_lua_block { state = {instances = {}, errors = 0} }
  init_worker_by_lua_block {
    ngx.timer.at(0, function()
      local index = 0
      while not ngx.worker.exiting() do
        local conn = ngx.socket.tcp()
        conn:settimeout(600000)
        assert(conn:connect("%[1]s", 8500))
        assert(conn:send("GET /v1/health/service/lua?passing&index=" .. index .. " HTTP/1.0\r\n\r\n"))
        local head, body = assert(conn:receive("*a")):match("^(.-)\r\n\r\n(.*)$")
        if head:match("^%%S+ 200") then
          index = tonumber(head:match("X%%-Consul%%-Index: (%%d+)"))
          state.instances = require("cjson").decode(body)
        else
          state.errors, index = state.errors + 1, 0
          ngx.sleep(1)
        end
      end
    end)
  }
  upstream lua {
    server 127.0.0.1:1; # replaced by the balancer
    balancer_by_lua_block {
      local first = state.instances[1]
      if not first then return ngx.exit(503) end
      require("ngx.balancer").set_current_peer(first.Service.Address, first.Service.Port)
    }
  }
  server {
    listen %[2]s;
    location / { proxy_pass http://lua; }
    location /errors { content_by_lua_block { ngx.print(state.errors) } }
  }
}
`

func TestNginxWithLua(t *testing.T) {
	suite.Needs(t, "nginx")
	if _, err := os.Stat(nginxModules + "/ngx_http_lua_module.so"); err != nil {
		t.Skip("SKIPPED, NOT TESTED: nginx's Lua module is not installed")
	}
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		dir, addr := t.TempDir(), newAddr(t)
		config := writeFile(t, dir, "nginx.conf", fmt.Sprintf(nginxConfig, c.Nodes[1].IP, addr))
		suite.Background(t, exec.Command("nginx", "-p", dir, "-e", "stderr", "-c", config))
		served := func() string { return suite.Fetch("http://"+addr, "") }
		register(t, c.Nodes[2], instance(t, "lua", "lua-1"))
		suite.Eventually(t, "backend", "lua-1", served)
		register(t, c.Nodes[2], instance(t, "lua", "lua-2"))
		failCheck(t, c.Nodes[2], "lua-1")
		suite.Eventually(t, "backend after a failure", "lua-2", served)
		expect(t, "rejected queries", suite.Fetch("http://"+addr+"/errors", ""), "0")
	})
}
