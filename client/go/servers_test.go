package folkmoot_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"

	. "github.com/folkmoot/folkmoot/client/go"
)

func TestAClientLearnsOnlyTheServersOfItsCluster(t *testing.T) {
	config := server(t).Config()
	cluster := httputil.NewSingleHostReverseProxy(Must(url.Parse(config.Endpoints[0])))
	// The second address belongs to another cluster.
	var fronts [3]*httptest.Server
	var asked, used [3]atomic.Bool
	for i, name := range []string{"ours", "theirs", "ours"} {
		fronts[i] = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/v1/whoami" {
				used[i].Store(true)
				if r.Header.Get("Folkmoot-Cluster") == name {
					r.Header.Del("Folkmoot-Cluster")
				}
				cluster.ServeHTTP(w, r)
				return
			}
			fmt.Fprintf(w, `{"server": %d, "cluster": %q, "servers": [{"id": 0, "address": "%s"}, {"id": 1, "address": "%s"}, {"id": 2, "address": "%s"}]}`,
				i, name, fronts[0].Listener.Addr(), fronts[1].Listener.Addr(), fronts[2].Listener.Addr())
			asked[i].Store(true)
		}))
	}
	for _, front := range fronts {
		front.Start()
		t.Cleanup(front.Close)
	}
	config.Endpoints = []string{fronts[0].URL}
	config.LearnServers = true
	s := open(t, config)
	Eventually(t, "the search", func() bool { return asked[1].Load() && asked[2].Load() })

	Is(t, fronts[0].Listener.Close(), nil)
	fronts[0].CloseClientConnections()
	Must(s.Put(ctx, "/learned", nil))
	Equal(t, []bool{used[1].Load(), used[2].Load()}, []bool{false, true})
}
