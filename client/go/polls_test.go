package folkmoot_test

import (
	"bytes"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"reflect"
	"runtime"
	"strings"
	"testing"

	. "github.com/folkmoot/folkmoot/client/go"
	"github.com/folkmoot/folkmoot/client/go/folkmoottest"
)

// withoutSync returns an endpoint at which a server appears as one that lacks the route for the loop.
func withoutSync(t testing.TB, endpoint string) string {
	forward := httputil.NewSingleHostReverseProxy(Must(url.Parse(endpoint)))
	transport := &http.Transport{MaxIdleConnsPerHost: 64}
	forward.Transport, forward.ErrorLog = transport, log.New(io.Discard, "", 0)
	forward.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	forward.ModifyResponse = func(response *http.Response) error {
		switch response.Request.URL.Path {
		case syncPath:
			t.Error("a session has used the loop, although its opening did not offer that")
		case "/v1/sessions":
			body, err := io.ReadAll(response.Body)
			// The length stays the same.
			response.Body = io.NopCloser(bytes.NewReader(bytes.Replace(body, []byte(`"sync"`), []byte(`"none"`), 1)))
			return err
		}
		return nil
	}
	listener := httptest.NewServer(forward)
	t.Cleanup(func() { listener.CloseClientConnections(); listener.Close(); transport.CloseIdleConnections() })
	return listener.URL
}

// TestThePollsPassTheSameTests repeats the tests whose results depend on a session's mechanism.
func TestThePollsPassTheSameTests(t *testing.T) {
	Is(t, start(), nil)
	former, formerMounts := shared, mounted
	defer func() { shared, mounted = former, formerMounts }()
	shared, mounted = folkmoottest.Start(t), map[string]bool{}
	shared.URL = withoutSync(t, shared.URL)
	for _, test := range []func(*testing.T){
		TestNodes, TestPutCreatesOrSets, TestTransactionsAndLongLists, TestBadInputHasAnErrorAndNoEffect,
		TestWritesOfManyGoroutinesCountOnceThroughLostRepliesAndCancellations,
		TestAWatchMissesNothingWhenItsConnectionsBreak, TestASessionReturnsToItsHomeWithItsLockAndItsWatch,
		TestLocks, TestALockExcludesGoroutinesAndSessionsThatGiveUpAtAnyMoment, TestARevokedGrantThatIsIgnoredIsReleasedAfterItsLease,
		TestSemaphores, TestElections, TestQueues, TestBarriersAndLatches, TestRateLimitsAndCalls, TestGroups,
		TestPartitionsMoveWithoutTwoOwners, TestAReentrantLockEndsWithItsLastHolder, TestGoroutinesThatShareAReentrantLockAllGetIt,
		TestLocalCopiesOutliveTheSharedSession, TestALeaderCampaignsAgainUntilItsShutdown, TestACacheFollowsItsSubtree,
		TestAConsumerRepeatsAnItemAndFinishesItAtAShutdown, TestALeaderThatNoticesItsLossFirstCampaignsAgain,
		TestAWholeShutdownInAnOutageHasOneTimeout, TestAServiceClosesItsFormerSessionAfterAnOutage,
		TestTheResultsOfServicesAtTheCloseOfTheirClient, TestAnOutcomeThatTheRecipeRejectsIsReported,
		TestAMemberThatWasRemovedJoinsAgain,
	} {
		name := runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name()
		t.Run(name[strings.LastIndex(name, ".Test")+len(".Test"):], test)
	}
}
