// Answers with the path that net/http has seen: server PORT
package main

import (
	"io"
	"log"
	"net/http"
	"os"
)

func main() {
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.URL.Path) })
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Args[1], nil))
}
