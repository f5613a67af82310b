# packages: rclone
# doors: gateway with users and tokens
# shellcheck shell=sh
cid=$(curl -fsS -F file=@hello.txt "$API/add?wrap-with-directory=true" | tail -n 1 | sed 's/.*"cid":"\([^"]*\)".*/\1/')
folder=${GATEWAY#http://}/ipfs/$cid/
fetch() { rclone --config /dev/null --ca-cert "$CA" --retries 1 "$@" cat :http:hello.txt | cmp - hello.txt; }

fetch --http-url "https://ann:$PASSWORD@$folder"
fetch --http-url "https://rclone:$TOKEN@$folder"
fetch --http-url "https://$folder" --header "Authorization: Bearer $TOKEN"
if fetch --http-url "https://ann:wrong@$folder"; then exit 1; fi
