// Writes with lib/pq, which is given only the URL. See drivers.py for the output.
package main

import (
	"database/sql"
	"fmt"
	"log"
	"os"
	"time"

	_ "github.com/lib/pq"
)

const insert = "INSERT INTO writes VALUES ($1, $2) RETURNING (SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid())"

func main() {
	db, err := sql.Open("postgres", os.Getenv("URL"))
	if err != nil {
		log.Fatal(err)
	}
	for number := 1; ; number++ {
		var tls bool
		if err := db.QueryRow(insert, os.Args[1], number).Scan(&tls); err != nil {
			log.Println(os.Args[1], err)
		} else {
			fmt.Println(number, tls, time.Now().UnixMilli())
		}
		time.Sleep(200 * time.Millisecond)
	}
}
