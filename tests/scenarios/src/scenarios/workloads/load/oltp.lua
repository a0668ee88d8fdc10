-- sysbench's oltp_read_write, which also inserts a history row in each transaction and logs each acknowledged commit.
require("oltp_read_write")

sysbench.cmdline.options.run = { "The number of this run", 0 }
sysbench.cmdline.options.log_prefix = { "Each thread logs its commits to PREFIX.THREAD", "" }

local stock_commit, count, log = commit, 0, nil

function commit()
   if log == nil then
      log = assert(io.open(sysbench.opt.log_prefix .. "." .. sysbench.tid, "w"))
      log:setvbuf("no")
   end
   con:query(string.format("INSERT INTO history VALUES (%d, %d, %d)", sysbench.opt.run, sysbench.tid, count + 1))
   stock_commit()
   count = count + 1
   log:write(sysbench.tid .. "\n")
end
