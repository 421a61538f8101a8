# See app.py.
sleep 2
PAGE = "x" * 100_000
run(lambda do |env|
  body = env["rack.input"].read
  File.write(ENV["WRITES"], body + "\n", mode: "a") unless body.empty?
  sleep env["QUERY_STRING"].delete_prefix("ms=").to_i / 1000.0
  body = env["PATH_INFO"] == "/" ? PAGE : "ok"
  [200, { "Content-Length" => body.size.to_s }, [body]]
end)
