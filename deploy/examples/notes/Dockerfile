FROM python:3.13-slim AS base
RUN pip install --no-cache-dir "psycopg[binary]==3.*"

FROM base
COPY app.py /app.py
CMD ["python3", "/app.py"]
