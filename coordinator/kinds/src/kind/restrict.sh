# The probe that restricts an SQL server. Arguments: a directory in memory, Python, the allowance, restriction.py, and its engine.
set -eu
mkdir -p "$1"
cd "$1"
if [ ! -e restriction.py ]; then
    printf %s "$5" >engine.py
    printf %s "$4" >restriction.new
    mv restriction.new restriction.py
fi
exec "$2" -EsB "$1/restriction.py" restrict "$3"
