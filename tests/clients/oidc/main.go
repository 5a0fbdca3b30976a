// An OpenID Connect provider that signs in one user without asking.
//
// Usage: provider ADDRESS SUBJECT USERNAME EMAIL
package main

import (
	"log"
	"net"
	"net/http"
	"os"

	"github.com/oauth2-proxy/mockoidc"
)

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: provider ADDRESS SUBJECT USERNAME EMAIL")
	}
	user := &mockoidc.MockUser{Subject: os.Args[2], PreferredUsername: os.Args[3], Email: os.Args[4], EmailVerified: true}
	provider, err := mockoidc.NewServer(nil)
	check(err)
	provider.ClientID, provider.ClientSecret = "rollcall", "client-secret"
	// Each authorization takes one user from the queue.
	check(provider.AddMiddleware(func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
			if request.URL.Path == mockoidc.AuthorizationEndpoint {
				provider.QueueUser(user)
			}
			next.ServeHTTP(response, request)
		})
	}))
	listener, err := net.Listen("tcp", os.Args[1])
	check(err)
	check(provider.Start(listener, nil))
	select {}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
