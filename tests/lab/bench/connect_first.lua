-- Lets wrk open all its connections before the first request. Otherwise a busy server that accepts
-- slowly serves only some of them during a short run, and seems faster than one that serves all.
local waiting = 0

function init(args)
  waiting = tonumber(args[1])
end

function delay()
  if waiting == 0 then
    return 0
  end
  waiting = waiting - 1
  return 500
end
