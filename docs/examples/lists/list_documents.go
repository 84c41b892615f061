// Lists the newest documents that a user may view: a filter from the JSON gateway, which needs no generated code, run through
// GORM and through pgx.
//
//	go mod init example && go mod tidy && go run . http://127.0.0.1:50101 KEY DATABASE_URL USER
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
)

type object = map[string]any

type SQL struct {
	Condition  string
	Parameters []any
}

type Document struct {
	ID    string
	Title string
}

func filter(gateway, key, user, placeholder string) (SQL, error) {
	body, _ := json.Marshal(object{
		"resourceObjectType": "document", "permission": "view",
		"subject": object{"object": object{"objectType": "user", "objectId": user}},
		"format":  "FILTER_FORMAT_POSTGRESQL", "placeholder": placeholder,
		"columns": []string{"parent", "archived"}, "columnNames": object{"parent": "folder_id"},
		"idType":      object{"type": "TYPE_UUID"},
		"columnTypes": object{"archived": object{"type": "TYPE_TEXT", "trueValue": "Y", "falseValue": "N"}},
	})
	request, err := http.NewRequest("POST", gateway+"/quorate/v1/permissions/filter", bytes.NewReader(body))
	if err != nil {
		return SQL{}, err
	}
	request.Header.Set("Authorization", "Bearer "+key)
	response, err := (&http.Client{Timeout: 10 * time.Second}).Do(request)
	if err != nil {
		return SQL{}, err
	}
	defer response.Body.Close()
	var answer struct{ SQL SQL }
	text, _ := io.ReadAll(response.Body)
	// GORM takes an empty condition for no condition, and would select every row.
	if json.Unmarshal(text, &answer) != nil || answer.SQL.Condition == "" {
		return SQL{}, fmt.Errorf("no filter: %s: %s", response.Status, text)
	}
	return answer.SQL, nil
}

// The placeholder must be `?`. In GORM's chained calls, an Or or a join could bypass the filter.
func withGorm(db *gorm.DB, sql SQL) (documents []Document, err error) {
	query := "SELECT * FROM (SELECT * FROM documents WHERE " + sql.Condition + ") AS documents ORDER BY created_at DESC LIMIT 20"
	err = db.Raw(query, sql.Parameters...).Scan(&documents).Error
	return documents, err
}

// The placeholder must be `$1`.
func withPgx(ctx context.Context, db *pgx.Conn, sql SQL) ([]string, error) {
	query := "SELECT title FROM (SELECT * FROM documents WHERE " + sql.Condition + ") AS documents ORDER BY created_at DESC LIMIT 20"
	rows, _ := db.Query(ctx, query, sql.Parameters...)
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx, gateway, key, database, user := context.Background(), os.Args[1], os.Args[2], os.Args[3], os.Args[4]
	var titles []string
	for _, document := range must(withGorm(must(gorm.Open(postgres.Open(database))), must(filter(gateway, key, user, "?")))) {
		titles = append(titles, document.Title)
	}
	fmt.Println("GORM:", strings.Join(titles, ","))
	titles = must(withPgx(ctx, must(pgx.Connect(ctx, database)), must(filter(gateway, key, user, "$1"))))
	fmt.Println("pgx:", strings.Join(titles, ","))
}
