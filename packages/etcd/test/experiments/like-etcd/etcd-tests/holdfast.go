package integration

// Connects our server to the gRPC listeners of etcd's test clusters. This file is compiled into
// etcd's own test package, where it replaces the line that makes etcd serve gRPC. The rest of the
// cluster is unchanged, so the tests compile and run as they are.
//
// All members of a cluster share one server of ours, which runs as long as one of them does.

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"io/ioutil"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"go.etcd.io/etcd/etcdserver/api/v3rpc"
	"go.etcd.io/etcd/pkg/transport"
)

type holdfastServer struct {
	Directory string
	Socket    string
	members   int
}

var (
	holdfastMu   sync.Mutex
	holdfasts    = map[string]*holdfastServer{}
	holdfastDirs = map[string]string{}
)

// serveHoldfast forwards connections of the listener to our server until the returned function is
// called.
func serveHoldfast(m *member, l net.Listener) func() {
	holdfastMu.Lock()
	defer holdfastMu.Unlock()
	cluster := m.InitialPeerURLsMap.String()
	server := holdfasts[cluster]
	if server == nil {
		server = startHoldfast(m, cluster)
		holdfasts[cluster] = server
	}
	server.members++
	forwarder := &forwarder{conns: map[net.Conn]struct{}{}}
	go forwarder.serve(l, server.Socket)
	return func() {
		l.Close()
		forwarder.close()
		holdfastMu.Lock()
		defer holdfastMu.Unlock()
		if server.members--; server.members == 0 {
			ask("/stop", server)
			delete(holdfasts, cluster)
		}
	}
}

func startHoldfast(m *member, cluster string) *holdfastServer {
	if holdfastDirs[cluster] == "" {
		directory, err := ioutil.TempDir("", "holdfast")
		if err != nil {
			panic(err)
		}
		holdfastDirs[cluster] = directory
	}
	progress := m.WatchProgressNotifyInterval
	if progress == 0 {
		progress = v3rpc.GetProgressReportInterval()
	}
	request := map[string]interface{}{
		"directory":       holdfastDirs[cluster],
		"name":            m.Name,
		"advertise":       m.grpcAddr,
		"authToken":       m.AuthToken,
		"tokenTtlSeconds": m.TokenTTL,
		"quotaBytes":      m.QuotaBackendBytes,
		"requestBytes":    m.MaxRequestBytes,
		"operations":      m.MaxTxnOps,
		"progressMs":      int64(progress / time.Millisecond),
	}
	if info := m.ClientTLSInfo; info != nil {
		request["tls"] = tlsOf(info)
	}
	socket := string(ask("/start", request))
	return &holdfastServer{Directory: holdfastDirs[cluster], Socket: socket}
}

func tlsOf(info *transport.TLSInfo) map[string]interface{} {
	suites := []string{}
	for _, id := range info.CipherSuites {
		suites = append(suites, tls.CipherSuiteName(id))
	}
	files := map[string]interface{}{
		"cert":    absolute(info.CertFile),
		"key":     absolute(info.KeyFile),
		"ciphers": suites,
	}
	if info.ClientCertAuth {
		files["ca"] = absolute(info.TrustedCAFile)
	}
	return files
}

func absolute(path string) string {
	found, err := filepath.Abs(path)
	if err != nil {
		panic(err)
	}
	return found
}

// ask posts a request to the experiment and returns the response body.
func ask(path string, request interface{}) []byte {
	body, err := json.Marshal(request)
	if err != nil {
		panic(err)
	}
	response, err := http.Post(os.Getenv("HOLDFAST_CONTROL")+path, "application/json", bytes.NewReader(body))
	if err != nil {
		panic(err)
	}
	defer response.Body.Close()
	answer, err := ioutil.ReadAll(response.Body)
	http.DefaultClient.CloseIdleConnections()
	if err != nil || response.StatusCode != http.StatusOK {
		panic(fmt.Sprintf("%s: %v %s", path, err, answer))
	}
	return answer
}

// holdfastMetrics reads the metrics of our server in place of etcd's.
func holdfastMetrics(m *member) (*http.Response, error) {
	holdfastMu.Lock()
	server := holdfasts[m.InitialPeerURLsMap.String()]
	holdfastMu.Unlock()
	client := &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("unix", server.Socket)
		},
	}}
	response, err := client.Get("http://localhost/metrics")
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := ioutil.ReadAll(response.Body)
	// Our count of watches has another name, and includes the server's own watch.
	_, rest, _ := bytes.Cut(body, []byte("\nholdfast_watchers "))
	var watches int
	fmt.Sscan(string(rest), &watches)
	body = append(body, fmt.Sprintf("etcd_debugging_mvcc_watcher_total %d\n", watches-1)...)
	response.Body = ioutil.NopCloser(bytes.NewReader(body))
	return response, err
}

// A forwarder copies data between accepted connections and the server's socket.
type forwarder struct {
	mu     sync.Mutex
	closed bool
	conns  map[net.Conn]struct{}
}

func (f *forwarder) serve(l net.Listener, socket string) {
	for {
		in, err := l.Accept()
		if err != nil {
			return
		}
		out, err := net.Dial("unix", socket)
		if err != nil || !f.keep(in, out) {
			in.Close()
			continue
		}
		go f.copy(in, out)
		go f.copy(out, in)
	}
}

func (f *forwarder) keep(in, out net.Conn) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		out.Close()
		return false
	}
	f.conns[in], f.conns[out] = struct{}{}, struct{}{}
	return true
}

func (f *forwarder) copy(to, from net.Conn) {
	io.Copy(to, from)
	to.Close()
	from.Close()
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.conns, to)
	delete(f.conns, from)
}

func (f *forwarder) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	for c := range f.conns {
		c.Close()
	}
}
